v2:
  swagger: "2.0"
  info: {title: Things, version: "1"}
  produces: [application/json]
  parameters:
    strict: {name: fieldValidation, in: query, type: string, uniqueItems: true}
    body: {name: body, in: body, schema: {$ref: "#/definitions/Thing"}}
  definitions:
    Thing:
      properties:
        owner: {description: Whose., $ref: "#/definitions/Thing"}
        parts: {type: array, items: {$ref: "#/definitions/Thing"}}
  paths:
    /other: {}
    /apis/example.com/v1/things:
      parameters: [{name: pretty, in: query, type: string}]
      post:
        x-kubernetes-action: post
        schemes: [https]
        consumes: ["*/*"]
        parameters: [{$ref: "#/parameters/body"}, {$ref: "#/parameters/strict"}]
        responses: {"200": {description: OK, schema: {$ref: "#/definitions/Thing"}}, "401": {description: Who}}
v3:
  openapi: 3.0.0
  info: {title: Things, version: "1"}
  components:
    schemas:
      Thing:
        properties:
          owner: {description: Whose., allOf: [{$ref: "#/components/schemas/Thing"}]}
          parts: {type: array, items: {$ref: "#/components/schemas/Thing"}}
  paths:
    /apis/example.com/v1/things:
      parameters: [{name: pretty, in: query, schema: {type: string}}]
      post:
        x-kubernetes-action: post
        parameters: [{name: fieldValidation, in: query, schema: {type: string, uniqueItems: true}}]
        requestBody: {content: {"*/*": {schema: {$ref: "#/components/schemas/Thing"}}}}
        responses:
          "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Thing"}}}}
          "401": {description: Who}
