# Writes that need a right beyond the one to the object, by a user who lacks it; and the local APIServices.

- {name: role, do: POST /apis/rbac.authorization.k8s.io/v1/clusterroles, body: {metadata: {name: writer}, rules: [
    {verbs: [create, patch], apiGroups: ["*"], resources: ["*/status", "*/approval", clustertrustbundles,
     validatingadmissionpolicies, validatingadmissionpolicybindings]}]}}
- {name: binding, do: POST /apis/rbac.authorization.k8s.io/v1/clusterrolebindings,
   body: {metadata: {name: writer}, roleRef: {kind: ClusterRole, name: writer}, subjects: [{kind: User, name: ann}]}}
- {name: signing request, do: POST /apis/certificates.k8s.io/v1/certificatesigningrequests,
   body: {metadata: {name: r}, spec: {signerName: example.com/signer, usages: [any], request: "LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlHTE1EOENBUUF3RERFS01BZ0dBMVVFQXd3QllUQXFNQVVHQXl0bGNBTWhBTTR6c1kxWkMxOVRUaVdwRWpUbApBZVNrVUJyMk9qcVk5bUdnTDJscFF3Y05vQUF3QlFZREsyVndBMEVBM2xFKzVsY3hIYjNRSVgzYzZWeXNBN2llCmVvZWdSL3ZTbkFpL04rYng2ZDJLRnZjL3NJY3RxNGVTLy9HMVZHQmlLL3F2S2VnK3pTd0xoajByd2F5cEJ3PT0KLS0tLS1FTkQgQ0VSVElGSUNBVEUgUkVRVUVTVC0tLS0tCg=="}}}
- {name: pod request, do: POST /apis/certificates.k8s.io/v1/~/podcertificaterequests, body: {metadata: {name: r}, spec: {
    signerName: example.com/signer, podName: p, podUID: u, serviceAccountName: a, serviceAccountUID: u, nodeName: n1, nodeUID: u,
    stubPKCS10Request: "MIGLMD8CAQAwDDEKMAgGA1UEAwwBYTAqMAUGAytlcAMhAM4zsY1ZC19TTiWpEjTlAeSkUBr2OjqY9mGgL2lpQwcNoAAwBQYDK2VwA0EA3lE+5lcxHb3QIX3c6VysA7ieeoegR/vSnAi/N+bx6d2KFvc/sIctq4eS//G1VGBiK/qvKeg+zSwLhj0rwaypBw=="}}}
- {name: claim, do: POST /apis/resource.k8s.io/v1/~/resourceclaims,
   body: {metadata: {name: c}, spec: {devices: {requests: [{name: a, exactly: {deviceClassName: gpu}}]}}}}
- {name: local APIService, do: GET /apis/apiregistration.k8s.io/v1/apiservices/v2.autoscaling}
- {name: APIService of the core group, do: GET /apis/apiregistration.k8s.io/v1/apiservices/v1.}
- {name: delete a system priority class, do: "DELETE /apis/scheduling.k8s.io/v1/priorityclasses/system-node-critical?dryRun=All"}

- {name: approve, do: PATCH /apis/certificates.k8s.io/v1/certificatesigningrequests/r/approval, type: merge,
   headers: &ann {impersonate-user: ann}, body: {status: {conditions: [{type: Approved, status: "True"}]}}}
- {name: sign, do: PATCH /apis/certificates.k8s.io/v1/certificatesigningrequests/r/status, type: merge, headers: *ann,
   body: &failed {status: {conditions: [{type: Failed, status: "True", reason: A, lastTransitionTime: "2020-01-01T00:00:00Z"}]}}}
- {name: sign for a pod, do: PATCH /apis/certificates.k8s.io/v1/~/podcertificaterequests/r/status, type: merge, headers: *ann, body: *failed}
- {name: attest, do: POST /apis/certificates.k8s.io/v1/clustertrustbundles, headers: *ann,
   body: {metadata: {name: "example.com:signer:a"}, spec: {signerName: example.com/signer, trustBundle: "-----BEGIN CERTIFICATE-----\nMIHZMIGMoAMCAQICAQEwBQYDK2VwMAwxCjAIBgNVBAMMAWEwHhcNMjAwMTAxMDAw\nMDAwWhcNMjAwMTAyMDAwMDAwWjAMMQowCAYDVQQDDAFhMCowBQYDK2VwAyEAzjOx\njVkLX1NOJakSNOUB5KRQGvY6Opj2YaAvaWlDBw2jEzARMA8GA1UdEwEB/wQFMAMB\nAf8wBQYDK2VwA0EA8aXqvbuoz6KbsPxNUAkCQjPGOsaFivo9pH4aQXOzkSOPqntD\nuVAHu3WRxeUX5EIbVD4nY/rfhvn3InhWZXvuCQ==\n-----END CERTIFICATE-----\n"}}}
- {name: allocate and report, do: PATCH /apis/resource.k8s.io/v1/~/resourceclaims/c/status, type: merge, headers: *ann, body: {status: {
    allocation: {devices: {results: [{request: a, driver: gpu, pool: p, device: d}]}}, devices: [{driver: gpu, pool: p, device: d}]}}}
- {name: name a kind of parameters, do: POST /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies, headers: *ann,
   body: {metadata: {name: p}, spec: {paramKind: {apiVersion: v1, kind: Secret}, validations: [{expression: "true"}],
    matchConstraints: {resourceRules: [{operations: ["*"], apiGroups: [a], apiVersions: ["*"], resources: ["*"]}]}}}}
- {name: name parameters, do: POST /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings, headers: *ann,
   body: {metadata: {name: b}, spec: {policyName: p, validationActions: [Deny], paramRef: {name: s, parameterNotFoundAction: Deny}}}}

- {name: delete the request, do: DELETE /apis/certificates.k8s.io/v1/certificatesigningrequests/r}
- {name: delete the binding, do: DELETE /apis/rbac.authorization.k8s.io/v1/clusterrolebindings/writer}
- {name: delete the role, do: DELETE /apis/rbac.authorization.k8s.io/v1/clusterroles/writer}
