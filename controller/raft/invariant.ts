/** Indicates a bug in the core or its driver. The process must exit, because continuing could lose committed entries. */
export class RaftInvariantError extends Error {
  override readonly name = 'RaftInvariantError'
}

export function invariant(isHeld: boolean, rule: string): asserts isHeld {
  if (!isHeld) throw new RaftInvariantError(`this must hold: ${rule}`)
}
