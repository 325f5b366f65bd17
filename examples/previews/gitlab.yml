# Save this as .gitlab-ci.yml. docs/how-to/previews.md has the variables.
default:
  image: python:3.13
  before_script:
    - pip install "$SHOAL_SOURCE"
    - export DOCKER_TLS_VERIFY=1 DOCKER_CERT_PATH="$(mktemp -d)"
    - cp "$SHOAL_CA" "$DOCKER_CERT_PATH/ca.pem"

production:
  stage: deploy
  rules:
    - if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH
  resource_group: production
  environment: production
  script:
    - shoal deploy -e production --yes

preview:
  stage: deploy
  rules:
    - if: $CI_MERGE_REQUEST_IID && $CI_MERGE_REQUEST_SOURCE_PROJECT_ID == $CI_MERGE_REQUEST_PROJECT_ID
  resource_group: pr-$CI_MERGE_REQUEST_IID
  environment:
    name: review/$CI_MERGE_REQUEST_IID
    url: $PREVIEW_URL
    on_stop: remove-preview
  script:
    - result="$(mktemp)"
    - shoal deploy -e "pr-$CI_MERGE_REQUEST_IID" --yes --prune --json > "$result"
    - >-
      python3 -c 'import json, sys; print("PREVIEW_URL=" + next((a["URL"] for a in json.load(sys.stdin)["Addresses"]), ""))'
      < "$result" > preview.env
  artifacts:
    reports:
      dotenv: preview.env

# GitLab runs this job when the merge request is merged or closed.
remove-preview:
  stage: deploy
  rules:
    - if: $CI_MERGE_REQUEST_IID && $CI_MERGE_REQUEST_SOURCE_PROJECT_ID == $CI_MERGE_REQUEST_PROJECT_ID
      when: manual
      allow_failure: true
  resource_group: pr-$CI_MERGE_REQUEST_IID
  environment:
    name: review/$CI_MERGE_REQUEST_IID
    action: stop
  variables:
    GIT_STRATEGY: none # the branch may be gone
  script:
    - shoal stack rm --volumes --variables --if-exists --yes "${SHOAL_PROJECT:?}-pr-$CI_MERGE_REQUEST_IID"
