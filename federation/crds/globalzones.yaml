apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: globalzones.federation.quorate.io
spec:
  group: federation.quorate.io
  scope: Cluster
  names: {plural: globalzones, singular: globalzone, kind: GlobalZone}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Delegated, type: string, jsonPath: '.status.conditions[?(@.type=="Delegated")].status'}
    - {name: Reason, type: string, jsonPath: '.status.conditions[?(@.type=="Delegated")].reason'}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        description: A DNS zone, named as this object, that is delegated to the members. Exports can name hosts in it.
        type: object
        required: [spec]
        x-kubernetes-validations:
        - rule: "self.spec.nameServers.all(n, n != self.metadata.name && !n.endsWith('.' + self.metadata.name))"
          message: name servers must have names outside the zone; give them address records in the parent zone
        - rule: "!has(self.spec.acmeDomain) || !('.' + self.spec.acmeDomain).endsWith('.' + self.metadata.name)"
          message: acmeDomain must be outside the zone, at a DNS provider that your ACME client can write to
        properties:
          apiVersion: {type: string}
          kind: {type: string}
          metadata:
            type: object
            properties:
              name: {type: string, maxLength: 200, pattern: '^[^.]{1,63}(\.[^.]{1,63})*$'}
          spec:
            type: object
            required: [nameServers]
            properties:
              nameServers:
                description: The names in the parent zone's NS records. At their addresses runs `quorate federation dns`.
                type: array
                minItems: 1
                maxItems: 13
                items: {type: string, maxLength: 253, pattern: '^[a-z0-9][-a-z0-9]{0,62}(\.[a-z0-9][-a-z0-9]{0,62})*$'}
              ttlSeconds:
                description: How long resolvers may keep an answer. It adds to the time of a failover.
                type: integer
                default: 2
                minimum: 0
                maximum: 3600
              hosts:
                description: >-
                  The namespace that owns a host, by the host's full name. Any other host belongs to the namespace that
                  its last label before the zone names.
                type: object
                maxProperties: 4096
                additionalProperties: {type: string, maxLength: 63}
              regions:
                description: >-
                  The address ranges of resolvers, by region, for hosts that are routed by region. Any other resolver
                  counts as in the region of the member that it asks.
                type: object
                maxProperties: 64
                additionalProperties: {type: array, maxItems: 1024, items: {type: string, format: cidr, maxLength: 43}}
              acmeDomain:
                description: >-
                  Makes _acme-challenge.NAME.ZONE an alias of _acme-challenge.NAME.DOMAIN, so that any cluster can answer
                  a DNS-01 challenge there. Needs feature level 9.
                type: string
                maxLength: 200
                pattern: '^[a-z0-9][-a-z0-9]{0,62}(\.[a-z0-9][-a-z0-9]{0,62})*$'
              resolver:
                description: The resolver through which the hub checks the delegation. By default, its machine's first.
                type: string
                format: ipv4
          status:
            description: The condition is Delegated.
            type: object
            properties:
              conditions:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [type]
                items:
                  type: object
                  required: [type, status]
                  properties:
                    type: {type: string}
                    status: {type: string}
                    reason: {type: string}
                    message: {type: string}
                    lastTransitionTime: {type: string, format: date-time}
                    observedGeneration: {type: integer, format: int64}
