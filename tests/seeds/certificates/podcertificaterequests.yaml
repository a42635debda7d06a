apiVersion: certificates.k8s.io/v1
kind: PodCertificateRequest
metadata: {name: minimal}
spec:
  signerName: example.com/signer
  podName: p
  podUID: u1
  serviceAccountName: default
  serviceAccountUID: u2
  nodeName: n1
  nodeUID: u3
  stubPKCS10Request: MIGLMD8CAQAwDDEKMAgGA1UEAwwBYTAqMAUGAytlcAMhAM4zsY1ZC19TTiWpEjTlAeSkUBr2OjqY9mGgL2lpQwcNoAAwBQYDK2VwA0EA3lE+5lcxHb3QIX3c6VysA7ieeoegR/vSnAi/N+bx6d2KFvc/sIctq4eS//G1VGBiK/qvKeg+zSwLhj0rwaypBw==
probes:
- spec: {signerName: kubernetes.io/a, maxExpirationSeconds: 86401, unverifiedUserAnnotations: {A: b}, stubPKCS10Request: QQ==}
# With a forged signature; with RSA of 1024 bits.
- spec: {stubPKCS10Request: MIGLMD8CAQAwDDEKMAgGA1UEAwwBYTAqMAUGAytlcAMhAM4zsY1ZC19TTiWpEjTlAeSkUBr2OjqY9mGgL2lpQwcNoAAwBQYDK2VwA0EA3lE+5lcxHb3QIX3c6VysA7ieeoegR/vSnAi/N+bx6d2KFvc/sIctq4eS//G1VGBiK/qvKeg+zS0Lhj0rwaypBw==}
- spec: {stubPKCS10Request: MIIBSzCBtQIBADAMMQowCAYDVQQDDAFhMIGfMA0GCSqGSIb3DQEBAQUAA4GNADCBiQKBgQDDjH6GqPsQz6NCNaoNyT9Sg1ZCZvb0arhYytWMQhTarOGWgLRpmCeTNNStdSLR5cmmckiv7jvUtF0YwgNMVkbhP7wYInjUPpaCuCh8ANRGCSgqsNWBj7XdT1fvnCGZn9d2kl81IerGGsPaNd2l2cQtKrcs6+U5QwIpctGIxKQTKQIDAQABoAAwDQYJKoZIhvcNAQELBQADgYEAFqk4aCKux0/eLcbuX9xywZxuoZ4CEHDGymEmDrlSCg6uXgbuxEoitHqIURZHrRdwIJWIJOaGykgUo+HE3Zq2gPcTHZmMuNWwF2LpOnydMDwlwFF+S+OcLs5MJqSo1rdI/8k6xtOO1H5/8UTyehDWyxw7YkcuwN7u2pmPatMt6pg=}
- status: {certificateChain: a}
- status: {certificateChain: a, conditions: [{type: Failed, status: "True", reason: Done, lastTransitionTime: "2020-01-01T00:00:00Z"}]}
- status: {conditions: [{type: Denied}, {type: Failed}, {type: Other}]}
- status:
    conditions: [{type: Issued, status: "True", reason: Done, lastTransitionTime: "2020-01-01T00:00:00Z"}]
    certificateChain: nothing
# For another key; for bad names; long ago.
- status:
    conditions: [{type: Issued, status: "True", reason: Done, lastTransitionTime: "2020-01-01T00:00:00Z"}]
    certificateChain: "-----BEGIN CERTIFICATE-----\nMIHWMIGJoAMCAQICAQEwBQYDK2VwMAwxCjAIBgNVBAMMAWEwHhcNMjAwMTAxMDAw\nMDAwWhcNMjAwMTAyMDAwMDAwWjAMMQowCAYDVQQDDAFhMCowBQYDK2VwAyEA0o/v\ntA+Z3HnmtrHo9g3NWVdS+qzxmNy8e2i2FLDDHtOjEDAOMAwGA1UdEwEB/wQCMAAw\nBQYDK2VwA0EAFHqmNohF3nu4RNlsfGG8LY6l+A5Sm/kl+Oss/LIyAUOFZZ+18+LC\nzB8Ik5wNiyvx6i8Zc2dTJsAUbOzROeH+Dw==\n-----END CERTIFICATE-----\n"
- status:
    conditions: [{type: Issued, status: "True", reason: Done, lastTransitionTime: "2020-01-01T00:00:00Z"}]
    certificateChain: "-----BEGIN CERTIFICATE-----\nMIHwMIGjoAMCAQICAQEwBQYDK2VwMAwxCjAIBgNVBAMMAWEwHhcNMjAwMTAxMDAw\nMDAwWhcNMjAwMTAyMDAwMDAwWjAMMQowCAYDVQQDDAFhMCowBQYDK2VwAyEAzjOx\njVkLX1NOJakSNOUB5KRQGvY6Opj2YaAvaWlDBw2jKjAoMAwGA1UdEwEB/wQCMAAw\nGAYDVR0RBBEwD4IFLmEuLmKBBm5vYm9keTAFBgMrZXADQQA7ABkk/ZXkBStZCv0D\n8oGfYt2SSYvIsMSJliTvufijYnwR7Wq7pp3NMeF7uSdIo5lkaFRxgBbFqY4wZ84e\nmO0P\n-----END CERTIFICATE-----\n"
- status:
    conditions: [{type: Issued, status: "True", reason: Done, lastTransitionTime: "2020-01-01T00:00:00Z"}]
    notBefore: "2020-01-01T00:00:00Z"
    notAfter: "2020-01-01T00:00:00Z"
    beginRefreshAt: "2020-01-01T00:00:00Z"
    certificateChain: "-----BEGIN CERTIFICATE-----\nMIHZMIGMoAMCAQICAQEwBQYDK2VwMAwxCjAIBgNVBAMMAWEwHhcNMjAwMTAxMDAw\nMDAwWhcNMjAwMTAyMDAwMDAwWjAMMQowCAYDVQQDDAFhMCowBQYDK2VwAyEAzjOx\njVkLX1NOJakSNOUB5KRQGvY6Opj2YaAvaWlDBw2jEzARMA8GA1UdEwEB/wQFMAMB\nAf8wBQYDK2VwA0EA8aXqvbuoz6KbsPxNUAkCQjPGOsaFivo9pH4aQXOzkSOPqntD\nuVAHu3WRxeUX5EIbVD4nY/rfhvn3InhWZXvuCQ==\n-----END CERTIFICATE-----\n"
---
apiVersion: certificates.k8s.io/v1
kind: PodCertificateRequest
metadata: {name: denied}
spec:
  signerName: example.com/signer
  podName: p
  podUID: u1
  serviceAccountName: default
  serviceAccountUID: u2
  nodeName: n1
  nodeUID: u3
  stubPKCS10Request: MIGLMD8CAQAwDDEKMAgGA1UEAwwBYTAqMAUGAytlcAMhAM4zsY1ZC19TTiWpEjTlAeSkUBr2OjqY9mGgL2lpQwcNoAAwBQYDK2VwA0EA3lE+5lcxHb3QIX3c6VysA7ieeoegR/vSnAi/N+bx6d2KFvc/sIctq4eS//G1VGBiK/qvKeg+zSwLhj0rwaypBw==
  maxExpirationSeconds: 7200
  unverifiedUserAnnotations: {example.com/a: b}
status:
  conditions: [{type: Denied, status: "True", reason: Done, lastTransitionTime: "2020-01-01T00:00:00Z"}]
probes:
- status: {conditions: null}
