/** Finds and parses the records of a JSON body. */
import { elementSources, memberSources } from '../../../protocol/json/json-source.ts'
import { parseRecord, RECORD_FIELDS, type RecordInput } from '../../../protocol/json/record-input.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import type { ClusterTime } from '../../membership/cluster-time.ts'
import { isObject, type ParsedJson, withoutNulls } from './json.ts'

/**
 * Returns the records of a body such as `{"records": […]}`, or undefined if the body is a single record. Throws `INVALID_REQUEST` if
 * `records` is not an array, or if a record field appears beside it.
 */
export function recordListOf({ json, source }: ParsedJson): ParsedJson[] | undefined {
  if (!isObject(json) || json.records === undefined || json.records === null) return undefined
  const { records, ...others } = json
  if (!Array.isArray(records)) throw invalidRequest('records must be an array')
  // A record field beside `records` is an error. Other members are ignored, such as the `next` URL of a page that was read.
  const misplaced = Object.keys(withoutNulls(others)).find((name) => RECORD_FIELDS.includes(name) && name !== 'topic')
  if (misplaced !== undefined) throw invalidRequest(`${JSON.stringify(misplaced)} is not allowed beside "records": set it in each record`)
  return elementsOf(records, source, 'records')
}

/** Returns the elements of an array, which is the member `name` of the object `source`. Their source text is found on first use. */
export function elementsOf(array: readonly unknown[], source: string, name: string): ParsedJson[] {
  let sources: readonly string[] | undefined
  const sourceAt = (at: number): string => (sources ??= elementSources(memberSources(source).get(name) as string))[at] as string
  return array.map((json, at) => new Element(json, at, sourceAt))
}

class Element implements ParsedJson {
  readonly json: unknown
  readonly #at: number
  readonly #sourceAt: (at: number) => string

  constructor(json: unknown, at: number, sourceAt: (at: number) => string) {
    this.json = json
    this.#at = at
    this.#sourceAt = sourceAt
  }

  get source(): string {
    return this.#sourceAt(this.#at)
  }
}

export function recordOf(json: ParsedJson, time: ClusterTime): RecordInput {
  checkDeliverAt(json, time)
  return parseRecord(json, time.atMost())
}

/** Throws a retriable error if a record has `deliverAt` while the node clocks disagree, because it could be mistaken for being due. */
export function checkDeliverAt({ json }: ParsedJson, time: Pick<ClusterTime, 'checkDecided'>): void {
  if (isObject(json) && (json.deliverAt ?? null) !== null) time.checkDecided()
}
