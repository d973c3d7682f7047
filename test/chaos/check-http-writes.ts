/** Checks what an HTTP write guarantees for a request as a whole: `if-match` is atomic, and the summary of an upload is accurate. */
import type { Anomaly } from './anomalies.ts'
import type { At, Entry, UploadedSpan } from './history.ts'
import { finalPositions, type Send, type Sends } from './sends.ts'

export function checkHttpWrites(history: readonly Entry[], sends: Sends): Anomaly[] {
  const positions = finalPositions(history)
  const byRequest = Map.groupBy(sends.all, ({ process, request }) => `${process} ${request}`)
  return [
    ...[...byRequest.values()].flatMap((records) => checkConditional(records, positions)),
    ...history.flatMap((entry) =>
      entry.op === 'uploaded' ? checkUpload(byRequest.get(`${entry.process} ${entry.request}`) ?? [], entry.spans) : [],
    ),
  ]
}

/**
 * Checks that a write with `if-match` is atomic. Regardless of the response, the log must have either none of its records, or all of them
 * at consecutive offsets starting at the expected offset.
 */
function checkConditional(records: readonly Send[], positions: ReadonlyMap<string, At>): Anomaly[] {
  const [first] = records
  if (first?.ifMatch === undefined) return []
  const [partition, offset] = first.ifMatch
  const found = records.map(({ value }) => positions.get(value)?.join('@'))
  if (found.every((at) => at === undefined) || found.every((at, index) => at === `${partition}@${offset + index}`)) return []
  const where = found.map((at) => at ?? 'missing').join(', ')
  return [
    { kind: 'broken-condition', what: `the write of ${first.value} expected ${partition}@${offset}, and its records are at ${where}` },
  ]
}

function checkUpload(records: readonly Send[], spans: readonly UploadedSpan[]): Anomaly[] {
  const written = records.filter(({ outcome }) => outcome === 'ok')
  const positions = written.flatMap(({ at }) => (at === undefined ? [] : [at]))
  // Skip an upload with a record that is missing from the log, because `checkRecords` already reports that.
  if (positions.length < written.length) return []
  const actual = [...Map.groupBy(positions, ([partition]) => partition)].map(([partition, own]) => {
    const offsets = own.map(([, offset]) => offset)
    return { partition, records: own.length, firstOffset: Math.min(...offsets), lastOffset: Math.max(...offsets) }
  })
  if (textOf(actual) === textOf(spans)) return []
  return [
    { kind: 'inconsistent-offsets', what: `the upload of ${records[0]?.value} reported ${textOf(spans)}, and wrote ${textOf(actual)}` },
  ]
}

function textOf(spans: readonly UploadedSpan[]): string {
  const texts = spans.map(({ partition, records, firstOffset, lastOffset }) => `${records} at ${partition}@${firstOffset}-${lastOffset}`)
  return texts.sort().join(', ') || 'nothing'
}
