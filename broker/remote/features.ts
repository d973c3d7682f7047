/** The features forward their calls by name. */
export type Remote = unknown

export function remoteCalls(_call: unknown): object {
  return {}
}
