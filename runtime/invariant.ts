/** A violated internal invariant. It always indicates a bug: input cannot cause it, and code must not catch it. */
export class InvariantViolation extends Error {
  override readonly name = 'InvariantViolation'
}

/** Throws `InvariantViolation` unless `condition` holds. `description` states the invariant. */
export function invariant(condition: unknown, description: string): asserts condition {
  if (!condition) throw new InvariantViolation(`invariant broken: ${description}`)
}

/** The branch of an exhaustive `switch` that the types rule out. */
export function unreachable(value: never): never {
  throw new InvariantViolation(`unreachable value: ${String(value)}`)
}
