description: A private CA issues a certificate, which gets another name, loses its Secret, and is deleted and created again.
manifests: [namespace.yaml, definitions, chart.yaml]
operator: {command: [./start], serviceAccount: cert-manager/cert-manager, quietPeriod: 1500ms}
steps:
- apply: authority.yaml
- {expect: issuer/authority, has: {status: {conditions: [{type: Ready, status: "True"}]}}}
- apply: web.yaml
- {expect: certificate/web, has: {status: {conditions: [{type: Ready, status: "True"}]}}}
- {patch: certificate/web, with: {spec: {dnsNames: [shop.example.test]}}}
- {expect: secret/web, has: {metadata: {annotations: {cert-manager.io/alt-names: shop.example.test}}}}
- delete: secret/web
- expect: secret/web
- delete: certificate/web
- apply: web.yaml
- {expect: secret/web, has: {metadata: {annotations: {cert-manager.io/alt-names: web.example.test}}}}
