FROM python:3.13-slim
ENV PYTHONUNBUFFERED=1
WORKDIR /app
COPY requirements.txt .
RUN pip install --no-cache-dir -r requirements.txt
COPY *.py start.sh ./
VOLUME /data
EXPOSE 8000
HEALTHCHECK --interval=60s CMD ["python", "-c", "import urllib.request as r; r.urlopen('http://127.0.0.1:8000/alive')"]
CMD ["sh", "start.sh"]
