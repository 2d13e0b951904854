- name: a server that shows a certificate
  files: {k: "-----BEGIN PRIVATE KEY-----\nMIIEvQIBADANBgkqhkiG9w0BAQEFAASCBKcwggSjAgEAAoIBAQCNM2C9KLiHhdBw\nHe6cI5QluoXIYPJ20TwnVEOsnJJzcAkkOFupJ6Td5ZYJw4Y2nP11l5poNmleU8CB\n8jhJ3orTjVIrHpzrfJDUuiRr2B07+fnQVNb1WTlekKIJb/T2gryR+Wtv3gXMoz01\ngBrLuj/yktO5QykS5OCpQoES3YFe7aSechM3WMQwt1WyXldxdE69m3WaUPugZW/r\nGWdRetbeAeaDc8ZlMkzSoXgQtYsXNVgg3xa5cS6D6LMZL5m3/Vm0iDyM9lGnnhEM\n7X+AoTfXjV23rHpsbfQ6FV6hnWNMHpqu8e6ZKvKrJGc36sW50gOocsc3R27kUBl2\ndmuJLwJPAgMBAAECggEAJyrAQ9g+z4Dj36W94VvRJWIG6B1URHcnq3UpTIEl8pV6\nQ6zKaDKR/edIZi7xVMbZW7wQ3aVyNvMebC1HRd5QPfxudX2JY5zrA8cagTuyaEef\n7xUJh4cXbc7K07lVhuee7RL1pVM94pTJTsTZKffg8yWdSz+A7jfExc6nxRbiYvU4\n/7V1T4DVK13fMRShn2JFuBixQyTlljvFJsAk4BxamBgdcVfbIZcC/Rgd68iO+IKM\nh07noLvXTIigBcMKt9DdafHHvgqqvXSOZ5fXvkG/uf+Yn25vdBuYP3SUTOJ+VV2m\nbmgdQo316fRp/2Ode6w3sq3sN06n4C9KJMwiFhMV0QKBgQDAUxaKqIRJF/UzP7ix\n32W7TeaWbuavoHTGwJBqkbaHpmFPQehckaadvWH9vbmI0g/sUKxgs7tU0PDQTiYD\na/dfceA7fNmmSIDZbgFZ7WWM5vYLu+yZCvEKqKcYD99N9BRLOxoRq7hD1j8a0oFL\nWiEvp8Bef8pmSwqpEcitfmOlaQKBgQC78ysh+ELjx+XaawuQTmS+TB10f9XuR+/v\n6/pXDfZDWpG9nAS165Fdbtn1i27hdSi628uzZN8DHAlapCCiA+2uvYVEj7RzRDLr\nfYtQHbI9bR2Dw3ZUrZZeMi5qmV0nE0qR+ddx+l9QNvIAUBjYYeRLFUa895s8v04N\nfi14Kdfa9wKBgCAavpyO3OZGtYvEi1RF8nl924wpHyEaK+QxqOnhQRML1xqf6eXp\n+mJChuUQkrQgPMA6B0xtNExIRKrBIN9ZWoX4QHItuTdkyv2Au4EDe/w1YcU7rZcu\nmGYrGRmPLLuajviv+P4SKERKs2YK1cJ6XSfTXO1pb6P7yt/GNDWh74hhAoGACbyA\nGINm26voUVdIQxJ8j4sb34Qbzfs2B8S+tDHJ9xVDBYKGj/IDFsb+TYUKmm1aTcvD\nEqkAEIYsSeDEu//eGTZCKBoVq/71cFORmvXe3OXBKKlAgQR5DKom02jcdYC/VS6P\nJZ1lwJ8IDFIZ52Oy0tzoTDO7e/shDPvjWR05zGMCgYEAp3j8PM7WO+OJgRxOlGUG\nj9WoTNTipuM6gFnL/fnH0tgxvYKUdoiBihi71bQVJcWsmxzTo50hHVxnOxJcq3/f\nl/U64kBN/+KryPTqvOBOFfNBPudkeKom+tmqHe8fJAYMeQmJ2Rcf6QY3QuvB+Sbl\njA6BHO5jj5MROul81uRFptk=\n-----END PRIVATE KEY-----\n", c: "-----BEGIN CERTIFICATE-----\nMIIDCjCCAfKgAwIBAgIUIKBd7u+dM4yGJbohTUFsIo8EcF8wDQYJKoZIhvcNAQEL\nBQAwDTELMAkGA1UEAwwCY2EwIBcNMjYxMTIxMjExMTQxWhgPMjA1MTA3MTMyMTEx\nNDFaMA0xCzAJBgNVBAMMAmNhMIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8AMIIBCgKC\nAQEAjTNgvSi4h4XQcB3unCOUJbqFyGDydtE8J1RDrJySc3AJJDhbqSek3eWWCcOG\nNpz9dZeaaDZpXlPAgfI4Sd6K041SKx6c63yQ1Loka9gdO/n50FTW9Vk5XpCiCW/0\n9oK8kflrb94FzKM9NYAay7o/8pLTuUMpEuTgqUKBEt2BXu2knnITN1jEMLdVsl5X\ncXROvZt1mlD7oGVv6xlnUXrW3gHmg3PGZTJM0qF4ELWLFzVYIN8WuXEug+izGS+Z\nt/1ZtIg8jPZRp54RDO1/gKE3141dt6x6bG30OhVeoZ1jTB6arvHumSryqyRnN+rF\nudIDqHLHN0du5FAZdnZriS8CTwIDAQABo2AwXjAdBgNVHQ4EFgQUa6DluxrI0lAB\n74eoQSbaLLTUBPwwHwYDVR0jBBgwFoAUa6DluxrI0lAB74eoQSbaLLTUBPwwDwYD\nVR0TAQH/BAUwAwEB/zALBgNVHQ8EBAMCAgQwDQYJKoZIhvcNAQELBQADggEBADef\nx4eFlnbZqhwDBZlObYWAydiVeAvm8gbAKcgtD/N8c7VCfTccZyhffijEDw5DKiw7\nwLKvjRWM6gK14yGaEQtS1HcnA1J5glgLP2usQk335KezjXsUUhGFjP613g7EP7mL\naI/TSVJyzUE8dIcGvj5gctFbU85leyu4clqDJRN1H1lf436KssPlFB+J9QcIreHL\nH77Ib1Hb1kKhKG3fVcV0Bf3uNRINTGRn/FtW8tZ5mRigi0qPJiMd3SpN6gmETCA6\nhcOhU17K3Pp1rZDuYIVDao1lJuOIssTJ+biW3SWVM3yYMUeA7X6S0vYx+LaLpKh4\nZJivTwIUOSpF0meO0dM=\n-----END CERTIFICATE-----\n"}
  task: {shell: "timeout 600 openssl s_server -quiet -accept 4433 -cert DIR/c -key DIR/k >/dev/null 2>&1 </dev/null & sleep 1", args: {creates: DIR/never}}
  check: false
  ignore: [cmd, delta]
- name: the certificate of a port
  task: {community.crypto.get_certificate: {host: 127.0.0.1, port: 4433, asn1_base64: true}}
  ignore: [msg]
- name: the certificate of a port, asked for by a name and signed by whom it should
  files: {c: "-----BEGIN CERTIFICATE-----\nMIIDCjCCAfKgAwIBAgIUIKBd7u+dM4yGJbohTUFsIo8EcF8wDQYJKoZIhvcNAQEL\nBQAwDTELMAkGA1UEAwwCY2EwIBcNMjYxMTIxMjExMTQxWhgPMjA1MTA3MTMyMTEx\nNDFaMA0xCzAJBgNVBAMMAmNhMIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8AMIIBCgKC\nAQEAjTNgvSi4h4XQcB3unCOUJbqFyGDydtE8J1RDrJySc3AJJDhbqSek3eWWCcOG\nNpz9dZeaaDZpXlPAgfI4Sd6K041SKx6c63yQ1Loka9gdO/n50FTW9Vk5XpCiCW/0\n9oK8kflrb94FzKM9NYAay7o/8pLTuUMpEuTgqUKBEt2BXu2knnITN1jEMLdVsl5X\ncXROvZt1mlD7oGVv6xlnUXrW3gHmg3PGZTJM0qF4ELWLFzVYIN8WuXEug+izGS+Z\nt/1ZtIg8jPZRp54RDO1/gKE3141dt6x6bG30OhVeoZ1jTB6arvHumSryqyRnN+rF\nudIDqHLHN0du5FAZdnZriS8CTwIDAQABo2AwXjAdBgNVHQ4EFgQUa6DluxrI0lAB\n74eoQSbaLLTUBPwwHwYDVR0jBBgwFoAUa6DluxrI0lAB74eoQSbaLLTUBPwwDwYD\nVR0TAQH/BAUwAwEB/zALBgNVHQ8EBAMCAgQwDQYJKoZIhvcNAQELBQADggEBADef\nx4eFlnbZqhwDBZlObYWAydiVeAvm8gbAKcgtD/N8c7VCfTccZyhffijEDw5DKiw7\nwLKvjRWM6gK14yGaEQtS1HcnA1J5glgLP2usQk335KezjXsUUhGFjP613g7EP7mL\naI/TSVJyzUE8dIcGvj5gctFbU85leyu4clqDJRN1H1lf436KssPlFB+J9QcIreHL\nH77Ib1Hb1kKhKG3fVcV0Bf3uNRINTGRn/FtW8tZ5mRigi0qPJiMd3SpN6gmETCA6\nhcOhU17K3Pp1rZDuYIVDao1lJuOIssTJ+biW3SWVM3yYMUeA7X6S0vYx+LaLpKh4\nZJivTwIUOSpF0meO0dM=\n-----END CERTIFICATE-----\n"}
  task: {community.crypto.get_certificate: {host: localhost, port: 4433, server_name: ca, ca_cert: DIR/c, ciphers: [ECDHE-RSA-AES256-GCM-SHA384], asn1_base64: true}}
  ignore: [msg]
- name: the certificate of a port that another CA signed
  files: {c: {link: /etc/ssl/certs/ca-certificates.crt}}
  task: {community.crypto.get_certificate: {host: 127.0.0.1, port: 4433, ca_cert: DIR/c, asn1_base64: true}}
  ignore: [msg]
- name: nobody shows a certificate
  task: {community.crypto.get_certificate: {host: 127.0.0.1, port: 4434, asn1_base64: true}}
  ignore: [msg]
- name: a CA that isn't there
  task: {community.crypto.get_certificate: {host: 127.0.0.1, port: 4433, ca_cert: DIR/c, asn1_base64: true}}
  ignore: [msg]
- name: a port that answers
  task: {wait_for: {port: 4433, timeout: 5}}
  ignore: [msg]
- name: a port where nobody answers
  task: {wait_for: {port: 4434, timeout: 1}}
  ignore: [msg]
- name: a port where nobody is to answer
  task: {wait_for: {port: 4434, state: stopped}}
  ignore: [msg]
- name: a port where somebody answers who shouldn't
  task: {wait_for: {port: 4433, state: stopped, timeout: 1}}
  ignore: [msg]
- name: a port without connections
  task: {wait_for: {port: 4434, state: drained, timeout: 1}}
  ignore: [msg]
- name: a connection that stays
  task: {shell: "timeout 20 sh -c 'sleep 20 | openssl s_client -connect 127.0.0.1:4433' >/dev/null 2>&1 </dev/null & sleep 1", args: {creates: DIR/never}}
  check: false
  ignore: [cmd, delta]
- name: a port with a connection
  task: {wait_for: {port: 4433, state: drained, timeout: 1}}
  ignore: [msg]
- name: a port whose connections don't count
  task: {wait_for: {port: 4433, state: drained, timeout: 1, exclude_hosts: [127.0.0.1, localhost]}}
  ignore: [msg]
- name: a port whose connections aren't in that state
  task: {wait_for: {port: 4433, state: drained, timeout: 1, active_connection_states: [SYN_SENT]}}
  ignore: [msg]
- name: a state of connections that isn't one
  task: {wait_for: {port: 4433, state: drained, active_connection_states: [OPEN]}}
- name: a path with a state of ports
  task: {wait_for: {path: DIR/a, state: stopped}}
- name: hosts to exclude without drained
  task: {wait_for: {port: 4433, exclude_hosts: [a]}}
- name: a file with a line
  files: {a: "one\ntwo 2\n"}
  task: {wait_for: {path: DIR/a, search_regex: '^two (?P<n>\d)(x)?$', timeout: 1}}
  ignore: [msg]
- name: a file without that line
  files: {a: "one\n"}
  task: {wait_for: {path: DIR/a, search_regex: '^two', timeout: 1}}
- name: a file that is to go, whatever is in it
  files: {a: "one\n"}
  task: {wait_for: {path: DIR/a, search_regex: '^two', state: absent, timeout: 1}}
- name: a file that is gone
  task: {wait_for: {path: DIR/a, state: absent, timeout: 1}}
  ignore: [msg]
- name: a file below a file
  files: {a: x}
  task: {wait_for: {path: DIR/a/b, timeout: 1}}
- name: an expression that is none
  files: {a: x}
  task: {wait_for: {path: DIR/a, search_regex: '(', timeout: 1}}
  ignore: [msg]
