/**
 * The cluster's time minus the browser's time. Timestamps from the nodes are compared with the cluster's time, because the browser's clock
 * may be wrong.
 */
let offsetMs = 0

/** Updates the cluster's time from the `Date` header of a response, which has a resolution of one second. */
export function syncClock(response: Response): void {
  const nowMs = Date.parse(response.headers.get('date') ?? '')
  if (!Number.isNaN(nowMs)) offsetMs = nowMs - Date.now()
}

export function clusterNow(): number {
  return Date.now() + offsetMs
}
