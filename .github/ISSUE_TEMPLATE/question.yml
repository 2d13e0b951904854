name: Question or wish
description: The docs have no answer, or kopsrun refuses your kind of cluster
body:
- type: textarea
  attributes: {label: What you want to get done, description: How do you do it today?}
  validations: {required: true}
- type: textarea
  attributes: {label: Where you have looked, description: The answer belongs there.}
