# Every format of strings, with texts that have it and texts that do not.

- name: definition
  do: POST /apis/apiextensions.k8s.io/v1/customresourcedefinitions
  body:
    metadata: {name: things.formats.test}
    spec:
      group: formats.test
      scope: Cluster
      names: {plural: things, kind: Thing}
      versions:
      - name: v1
        served: true
        storage: true
        subresources: {status: {}}
        schema:
          openAPIV3Schema:
            type: object
            properties:
              bsonobjectid: {type: array, items: {type: string, format: bsonobjectid}}
              byte: {type: array, items: {type: string, format: byte}}
              cidr: {type: array, items: {type: string, format: cidr}}
              creditcard: {type: array, items: {type: string, format: creditcard}}
              date: {type: array, items: {type: string, format: date}}
              date-time: {type: array, items: {type: string, format: date-time}}
              duration: {type: array, items: {type: string, format: duration}}
              email: {type: array, items: {type: string, format: email}}
              hexcolor: {type: array, items: {type: string, format: hexcolor}}
              hostname: {type: array, items: {type: string, format: hostname}}
              ipv4: {type: array, items: {type: string, format: ipv4}}
              ipv6: {type: array, items: {type: string, format: ipv6}}
              isbn: {type: array, items: {type: string, format: isbn}}
              isbn10: {type: array, items: {type: string, format: isbn10}}
              isbn13: {type: array, items: {type: string, format: isbn13}}
              k8s-long-name: {type: array, items: {type: string, format: k8s-long-name}}
              k8s-short-name: {type: array, items: {type: string, format: k8s-short-name}}
              mac: {type: array, items: {type: string, format: mac}}
              password: {type: array, items: {type: string, format: password}}
              rgbcolor: {type: array, items: {type: string, format: rgbcolor}}
              ssn: {type: array, items: {type: string, format: ssn}}
              uri: {type: array, items: {type: string, format: uri}}
              uuid: {type: array, items: {type: string, format: uuid}}
              uuid3: {type: array, items: {type: string, format: uuid3}}
              uuid4: {type: array, items: {type: string, format: uuid4}}
              uuid5: {type: array, items: {type: string, format: uuid5}}
              unheard: {type: array, items: {type: string, format: unheard}}
- {name: object, do: "POST /apis/formats.test/v1/things?until=found",
   body: {apiVersion: formats.test/v1, kind: Thing, metadata: {name: a}}}
- {name: bsonobjectid, do: &try "PATCH /apis/formats.test/v1/things/a?dryRun=All", type: merge, body: {bsonobjectid: ["507f1f77bcf86cd799439011", "507f"]}}
- {name: byte, do: *try, type: merge, body: {byte: ["YQ==", "YQ", "", "Y===", "a-_b"]}}
- {name: cidr, do: *try, type: merge, body: {cidr: ["10.0.0.1/8", "010.0.0.0/8", "::/0", "10.0.0.0", "10.0.0.0/33"]}}
- {name: creditcard, do: *try, type: merge, body: {creditcard: ["4111 1111 1111 1111", "4111111111111112", "378282246310005", "0000000000000000"]}}
- {name: date, do: *try, type: merge, body: {date: ["2020-02-29", "2021-02-29", "20200229"]}}
- {name: date-time, do: *try, type: merge, body: {date-time: ["2020-01-01T00:00:00Z", "2020-01-01t23:59:59.5+01:00", "2020-01-01T24:00:00Z", "2020-01-01T00:00:00", "2020-01-01"]}}
- {name: duration, do: *try, type: merge, body: {duration: ["1h30m", "0", "3 days", "P1D", "5", "1y", "h"]}}
- {name: email, do: *try, type: merge, body: {email: ["a@b", "Ann <a@b.c>", "a@b (Ann)", "\"a b\"@c", "a", "a..b@c", "a b@c", "a@"]}}
- {name: hexcolor, do: *try, type: merge, body: {hexcolor: ["#fff", "a0b1c2", "#ffff"]}}
- {name: hostname, do: *try, type: merge, body: {hostname: ["a", "a-b", "ab-c", "ab-c.de", "a-.de", "a.b", "a.de.", "ü.de", "a_b", "1.2.3.4", ""]}}
- {name: ipv4, do: *try, type: merge, body: {ipv4: ["1.2.3.4", "01.2.3.4", "::ffff:1.2.3.4", "1.2.3", "::1"]}}
- {name: ipv6, do: *try, type: merge, body: {ipv6: ["::1", "1.2.3.4", "fe80::1%a"]}}
- {name: isbn, do: *try, type: merge, body: {isbn: ["0-306-40615-2", "9780306406157", "1"]}}
- {name: isbn10, do: *try, type: merge, body: {isbn10: ["080442957X", "0804429571"]}}
- {name: isbn13, do: *try, type: merge, body: {isbn13: ["978-0-306-40615-7", "9780306406158"]}}
- {name: k8s-long-name, do: *try, type: merge, body: {k8s-long-name: ["a.b", "A"]}}
- {name: k8s-short-name, do: *try, type: merge, body: {k8s-short-name: ["a-1", "a.b"]}}
- {name: mac, do: *try, type: merge, body: {mac: ["00:11:22:aa:bb:cc", "0011.22aa.bbcc", "001122aabbcc", "00-11-22", ""]}}
- {name: password, do: *try, type: merge, body: {password: [""]}}
- {name: rgbcolor, do: *try, type: merge, body: {rgbcolor: ["rgb(0, 10,255)", "rgb(0,0,256)", "rgb(01,0,0)", "rgb(0,0)"]}}
- {name: ssn, do: *try, type: merge, body: {ssn: ["123-45 6789", "123456789"]}}
- {name: uri, do: *try, type: merge, body: {uri: ["https://a.test/b?c", "/a", "a:b", "a", "", "http://a b", "/%zz"]}}
- {name: uuid, do: *try, type: merge, body: {uuid: ["123e4567-e89b-12d3-a456-426614174000", "123E4567E89B12D3A456426614174000", "123e4567"]}}
- {name: uuid3, do: *try, type: merge, body: {uuid3: ["123e4567-e89b-32d3-0456-426614174000", "123e4567-e89b-42d3-a456-426614174000"]}}
- {name: uuid4, do: *try, type: merge, body: {uuid4: ["123e4567-e89b-42d3-a456-426614174000", "123e4567-e89b-42d3-c456-426614174000"]}}
- {name: uuid5, do: *try, type: merge, body: {uuid5: ["123e4567-e89b-52d3-8456-426614174000", "123e4567-e89b-42d3-a456-426614174000"]}}
- {name: unheard, do: *try, type: merge, body: {unheard: ["a"]}}
- {name: end, do: DELETE /apis/apiextensions.k8s.io/v1/customresourcedefinitions/things.formats.test}
