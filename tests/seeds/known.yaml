- what: Table columns have other descriptions.
  why: They are prose, and ours are in our own words. Names, types, formats and priorities are the same.
  where:
    - {at: '/columnDefinitions/\d+/description$'}

- what: A cause is listed once.
  why: kube-apiserver validates some fields up to four times, metadata above all, and repeats the cause. Its message names each once, as ours does.
  where:
    - {at: '^cause repeated$', ours: '^\(nothing\)$'}

- what: Answers name no flow schema, and the items of a list carry their type.
  why: Priority and fairness is not there yet, and items are sent as they are stored.
  where:
    - {at: '^/headers/x-kubernetes-pf'}
    - {at: '^/body/items/\d+/(apiVersion|kind)$'}
