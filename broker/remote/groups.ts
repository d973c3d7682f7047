/** The groups forward no call with its own types. */
export type Remote = unknown

export function remoteCalls(_call: unknown): object {
  return {}
}
