add_user nginx 101 /var/lib/nginx /var/log/nginx
cp nginx.conf /etc/nginx/
echo 'server { listen 80; root /usr/share/nginx/html; }' >/etc/nginx/conf.d/default.conf
