# Plans schedule changes on a pull request and applies them on merge. Copy it to .github/workflows/schedules.yml.
#
# Repository variables:
#   PUNCTUAL_SERVER          URLs of the cluster's nodes, separated by commas
#   PUNCTUAL_ARCHIVE_URL     where the runner can download Punctual's release archive (.tar.gz)
#   PUNCTUAL_ARCHIVE_SHA256  its checksum, from SHA256SUMS
# Repository secret:
#   PUNCTUAL_TOKEN           a token with --role producer --for-collection ops, and --for-tenant and --for-queue for the
#                            schedules. Manifests of queues, calendars or keys need an operator without those limits.
#
# A token that can plan can also apply, and every pull request from this repository gets the secret. To enforce reviews,
# add a policy that requires approvals: docs/guides/approvals.md. Pull requests from forks get no secret and are skipped.
name: Schedules

on:
  pull_request:
    paths: ["jobs/**"]
  push:
    branches: [main]
    paths: ["jobs/**"]
  workflow_dispatch:

permissions:
  contents: read

env:
  MANIFESTS: jobs
  COLLECTION: ops
  PUNCTUAL_SERVER: ${{ vars.PUNCTUAL_SERVER }}

jobs:
  schedules:
    if: >-
      github.event.pull_request.head.repo.full_name == github.repository ||
      (github.event_name != 'pull_request' && github.ref == 'refs/heads/main')
    runs-on: ubuntu-latest
    timeout-minutes: 15
    permissions:
      contents: read
      pull-requests: write
    # One run at a time for each branch, and an apply is never cancelled half way.
    concurrency:
      group: schedules-${{ github.ref }}
      cancel-in-progress: false
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false

      - name: Install Punctual
        env:
          ARCHIVE_URL: ${{ vars.PUNCTUAL_ARCHIVE_URL }}
          ARCHIVE_SHA256: ${{ vars.PUNCTUAL_ARCHIVE_SHA256 }}
        run: |
          mkdir "$RUNNER_TEMP/punctual" && cd "$RUNNER_TEMP/punctual"
          curl --fail --silent --show-error --location --output punctual.tar.gz "$ARCHIVE_URL"
          echo "$ARCHIVE_SHA256  punctual.tar.gz" | sha256sum --check
          tar --extract --gzip --strip-components 1 --file punctual.tar.gz
          echo "$PWD" >> "$GITHUB_PATH"

      - name: Plan
        if: github.event_name == 'pull_request'
        env:
          PUNCTUAL_TOKEN: ${{ secrets.PUNCTUAL_TOKEN }}
        run: |
          code=0
          punctual plan "$MANIFESTS" -c "$COLLECTION" --prune --source "$GITHUB_SHA" --format md --hide-credentials \
            > "$RUNNER_TEMP/plan.md" || code=$?
          cat "$RUNNER_TEMP/plan.md" >> "$GITHUB_STEP_SUMMARY"
          # 2 means that there are changes, and 3 that they need approval. Neither fails the check.
          case $code in 0 | 2 | 3) ;; *) exit "$code" ;; esac

      - name: Comment
        if: ${{ !cancelled() && github.event_name == 'pull_request' }}
        env:
          GH_TOKEN: ${{ github.token }}
          PULL_REQUEST: ${{ github.event.pull_request.number }}
        run: |
          if [ -s "$RUNNER_TEMP/plan.md" ]; then
            gh pr comment "$PULL_REQUEST" --body-file "$RUNNER_TEMP/plan.md" --edit-last --create-if-none
          fi

      # If this fails with exit code 3, approve the plan with `punctual approve HASH` and run the job again.
      - name: Apply
        if: github.event_name != 'pull_request'
        env:
          PUNCTUAL_TOKEN: ${{ secrets.PUNCTUAL_TOKEN }}
        run: |
          punctual apply "$MANIFESTS" -c "$COLLECTION" --prune --source "$GITHUB_SHA" --hide-credentials
