apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: web}
spec: {dnsNames: [web.example.test], secretName: web, privateKey: {algorithm: ECDSA}, issuerRef: {name: authority}}
