# Signs every leaf certificate of a host again, with an end in the past. $ca is a directory with the CAs of a control-plane node.
set -e
work=$(mktemp -d)
cd "$work"
: >index
echo 01 >serial
printf '[ca]\ndefault_ca=c\n[c]\ndatabase=index\nserial=serial\nnew_certs_dir=.\ndefault_md=sha256\npolicy=p\nunique_subject=no\n' >conf
printf 'copy_extensions=copyall\npreserve=yes\n[p]\norganizationName=optional\ncommonName=supplied\n' >>conf

expire() { # certificate, key; prints the new one
  for name in ca front-proxy-ca etcd-ca; do
    openssl verify -no_check_time -CAfile "$ca/$name.crt" "$1" >/dev/null 2>&1 || continue
    openssl x509 -x509toreq -copy_extensions copyall -in "$1" -signkey "$2" -out request 2>/dev/null
    openssl ca -batch -notext -config conf -cert "$ca/$name.crt" -keyfile "$ca/$name.key" \
      -startdate 20240101000000Z -enddate 20250101000000Z -in request 2>/dev/null
    return
  done
  cat "$1"
}

for file in ${files:-$root/etc/ssl/etcd/ssl/*.pem $root/etc/kubernetes/ssl/*.crt $root/etc/kubernetes/*.conf $root/var/lib/kubelet/pki/kubelet-client-2*}; do
  [ -f "$file" ] || continue
  case $file in
    *-key.pem | *ca.pem | *ca.crt) continue ;;
    *.conf)
      grep -q client-certificate-data "$file" || continue
      sed -n 's/ *client-certificate-data: //p' "$file" | base64 -d >old
      sed -n 's/ *client-key-data: //p' "$file" | base64 -d >key
      expire old key >signed
      sed "s|client-certificate-data: .*|client-certificate-data: $(base64 -w0 signed)|" "$file" >new
      ;;
    */kubelet-client-*) { expire "$file" "$file"; openssl pkey -in "$file"; } >new ;;
    *.pem) expire "$file" "${file%.pem}-key.pem" >new ;;
    *) expire "$file" "${file%.crt}.key" >new ;;
  esac
  cat new >"$file"
done
rm -r "$work"
