/** The entries of batch requests, which succeed or fail individually. A single request is handled as a batch of one. Pure. */
import { quoted, SqsError } from './errors.ts'
import type { Fields } from './fields.ts'

export const BATCH_MAX = 10

export type EntryResult = object | SqsError

export function entriesOf(fields: Fields, known: readonly string[]): Fields[] {
  const list = fields.list('Entries')
  if (list.length === 0) throw new SqsError('EmptyBatchRequest', 'Entries must have at least one entry')
  if (list.length > BATCH_MAX)
    throw new SqsError('TooManyEntriesInBatchRequest', `the batch has ${list.length} entries, at most ${BATCH_MAX} are allowed`)
  const names = ['Id', ...known]
  const ids: string[] = []
  return list.map((json) => {
    const entry = fields.nested(json, 'a batch entry', names)
    const id = entry.text('Id') ?? ''
    if (!/^[\w-]{1,80}$/.test(id))
      throw new SqsError('InvalidBatchEntryId', `Id is ${quoted(id)}, expected 1 to 80 letters, digits, hyphens and underscores`)
    if (ids.includes(id)) throw new SqsError('BatchEntryIdsNotDistinct', `two entries have the Id ${id}`)
    ids.push(id)
    return entry
  })
}

/** Runs the entries that `parse` accepts. `run` and this function return one result per entry, in order. */
export async function runEntries<Parsed>(
  entries: readonly Fields[],
  parse: (entry: Fields, index: number) => Parsed,
  run: (valid: Parsed[]) => Promise<EntryResult[]>,
): Promise<EntryResult[]> {
  const valid: Parsed[] = []
  const errors = entries.map((entry, index) => {
    try {
      return void valid.push(parse(entry, index))
    } catch (error) {
      return SqsError.from(error)
    }
  })
  const results = (await run(valid)).values()
  return errors.map((error) => error ?? (results.next().value as EntryResult))
}

export function singleResponse([result]: readonly EntryResult[]): object {
  if (result instanceof SqsError) throw result
  return result as object
}

/** If every entry can be retried, the whole request fails: SDKs retry requests but not entries, and applications often ignore `Failed`. */
export function batchResponse(entries: readonly Fields[], results: readonly EntryResult[]): object {
  if (results.every((result) => result instanceof SqsError && !result.isSenderFault)) return singleResponse(results)
  const successful: object[] = []
  const failed: object[] = []
  results.forEach((result, at) => {
    const Id = entries[at]?.text('Id')
    if (result instanceof SqsError) failed.push({ Id, SenderFault: result.isSenderFault, Code: result.code, Message: result.message })
    else successful.push({ Id, ...result })
  })
  return { Successful: successful, Failed: failed.length > 0 ? failed : undefined }
}
