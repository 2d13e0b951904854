# In a pod that has its node at /host. Like client-go, it reads its CA once and its token each minute. Each second it asks with OpenSSL,
# through a new connection. It logs `ok`, or a failure: a rejected certificate or token, or no API server at all.
account=/var/run/secrets/kubernetes.io/serviceaccount
cat $account/ca.crt >/host/root/reader-ca.crt
read_at=0
set -- $servers
while sleep 1; do
  if [ $(($(date +%s) - read_at)) -ge 60 ]; then token=$(cat $account/token) read_at=$(date +%s); fi
  set -- "$@" "$1"
  shift
  for server; do
    result=$(chroot /host /usr/bin/curl -sm 10 -o /root/reader.out -w '%{exitcode} %{http_code}' --cacert /root/reader-ca.crt \
      -H "Authorization: Bearer $token" "https://$server:6443/api")
    case $result in "0 200" | "0 401" | "60 "*) break ;; esac
  done
  if [ "$result" = "0 200" ]; then echo ok; else echo "$(date +%T) $server $result"; fi >>/host/root/reader.log
done
