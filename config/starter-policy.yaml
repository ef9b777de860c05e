# A starting point for policies. Apply it with: punctual apply starter-policy.yaml -c policies
# Any operator except the author can approve. To name the approvers, add `group: [sre-*]` to `approvers`.
- kind: Policy
  name: deletions-and-moves
  spec:
    scope: { operations: [delete, move] }
    rules:
      approvers: { count: 1 }

# More than five repairs in one collection within an hour usually mean that someone changed the jobs on purpose.
- kind: Policy
  name: mass-repairs
  spec:
    scope: { operations: [repair] }
    rules:
      max_changes: 5
      approvers: { count: 1, only_over_limits: true }
