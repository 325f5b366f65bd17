name: Bug report
description: Shoal does something wrong. Report a vulnerability in private instead, as SECURITY.md says.
labels: [bug]
body:
  - type: textarea
    id: steps
    attributes:
      label: What did you do, and when?
      description: Give the commands and the part of your Compose file that matters, without passwords.
    validations:
      required: true
  - type: textarea
    id: outcome
    attributes:
      label: What happened, and what did you expect?
    validations:
      required: true
  - type: textarea
    id: bundle
    attributes:
      label: Support bundle
      description: >-
        Run `sudo shoal support-bundle` on the affected node and on the leading manager, and drop the archives here.
        It also works while shoald is down. A bundle has names and addresses, but no secrets, values of variables or
        output of tasks. Don't attach the journal, which can have those. On 0.3.0 or earlier, paste `shoal version`.
    validations:
      required: true
