/** The calls that the router forwards for the queues. */
export type Remote = unknown

export function remoteCalls(_call: unknown, _nodeId: number): object {
  return {}
}
