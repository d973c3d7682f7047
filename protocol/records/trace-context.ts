/** Validates the W3C Trace Context headers, `traceparent` and `tracestate`, of records and HTTP requests. */
import type { HeaderEntry } from './batch-builder.ts'

export const TRACEPARENT = 'traceparent'
export const TRACESTATE = 'tracestate'

/** Version, trace id, parent id and flags. Versions after 00 may append fields. */
const TRACEPARENT_FORMAT = /^(?!ff)([\da-f]{2})-(?!0{32})([\da-f]{32})-(?!0{16})[\da-f]{16}-[\da-f]{2}(-[\x21-\x2b\x2d-\x7e]{0,200})?$/

const TRACESTATE_ENTRY_FORMAT = /^[a-z\d][a-z\d_*/@-]{0,255}=[\x20-\x2b\x2d-\x3c\x3e-\x7e]{1,256}$/
const TRACESTATE_ENTRIES_MAX = 32
/** The length that the standard asks every system to propagate. Longer entries than `TRACESTATE_LONG_ENTRY` are removed first. */
const TRACESTATE_LENGTH_MAX = 512
const TRACESTATE_LONG_ENTRY = 128

export interface TraceHeaders {
  readonly traceparent: string
  readonly tracestate?: string
}

/** The trace id in a `traceparent`, or undefined if the header is missing or invalid. */
export function traceIdOf(traceparent: string | undefined): string | undefined {
  const [, version, traceId, appended] = TRACEPARENT_FORMAT.exec(traceparent ?? '') ?? []
  return version === '00' && appended !== undefined ? undefined : traceId
}

/** Returns the headers to propagate: none if `traceparent` is invalid, and only `traceparent` if `tracestate` is invalid. */
export function validTraceHeaders(traceparent: string | undefined, tracestate: string | undefined): TraceHeaders | undefined {
  if (traceparent === undefined || traceIdOf(traceparent) === undefined) return undefined
  const state = tracestate === undefined ? '' : normalizeTracestate(tracestate)
  return state === '' ? { traceparent } : { traceparent, tracestate: state }
}

/** The value of a record header as text. `name` is in lower case, and matches in any case. If the header is repeated, the last value wins. */
export function headerText(headers: Iterable<HeaderEntry>, name: string): string | undefined {
  let found: Buffer | null | undefined
  for (const [candidate, value] of headers) if (isHeaderNamed(candidate, name)) found = value
  return found?.toString()
}

export function isHeaderNamed(candidate: string, lowerCaseName: string): boolean {
  return candidate.length === lowerCaseName.length && candidate.toLowerCase() === lowerCaseName
}

/** Removes empty entries, and then whole entries until the list fits the length limit. Returns an empty string for an invalid list. */
function normalizeTracestate(tracestate: string): string {
  const entries = tracestate
    .split(',')
    .map((entry) => entry.trim())
    .filter((entry) => entry !== '')
  if (entries.length > TRACESTATE_ENTRIES_MAX || !entries.every((entry) => TRACESTATE_ENTRY_FORMAT.test(entry))) return ''
  // Without a long entry, the index is -1, which removes the last entry.
  while (entries.join().length > TRACESTATE_LENGTH_MAX)
    entries.splice(
      entries.findLastIndex(({ length }) => length > TRACESTATE_LONG_ENTRY),
      1,
    )
  return entries.join()
}
