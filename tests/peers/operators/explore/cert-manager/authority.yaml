{apiVersion: cert-manager.io/v1, kind: Issuer, metadata: {name: root}, spec: {selfSigned: {}}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: authority}
spec: {isCA: true, commonName: authority, secretName: authority, privateKey: {algorithm: ECDSA}, issuerRef: {name: root}}
---
{apiVersion: cert-manager.io/v1, kind: Issuer, metadata: {name: authority}, spec: {ca: {secretName: authority}}}
