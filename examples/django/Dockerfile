FROM python:3.13-slim
ENV PYTHONUNBUFFERED=1 DJANGO_SETTINGS_MODULE=photos.settings
WORKDIR /app
COPY requirements.txt .
RUN pip install --no-cache-dir -r requirements.txt && mkdir media && chown nobody media
COPY . .
USER nobody
EXPOSE 8000
CMD ["sh", "start.sh"]
