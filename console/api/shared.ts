/** Deduplicates identical concurrent requests, because a browser opens at most six connections to a node. */
const inFlight = new Map<string, Promise<unknown>>()

/**
 * Calls `send`, unless a request with the same `name` is already in flight, in which case its response is shared. `send` gets no abort
 * signal, because other callers may be waiting for the same response.
 */
export function shared<T>(name: string, send: () => Promise<T>): Promise<T> {
  const existing = inFlight.get(name) as Promise<T> | undefined
  if (existing !== undefined) return existing
  const response: Promise<T> = send().finally(() => inFlight.get(name) === response && inFlight.delete(name))
  inFlight.set(name, response)
  return response
}

/** Stops sharing the requests in flight, whose responses may precede a change. */
export function forgetShared(): void {
  inFlight.clear()
}
