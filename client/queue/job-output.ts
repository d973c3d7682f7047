/** Serializes the results and progress reports of jobs, and checks their sizes before they are sent. */
import { TidemarkError } from '../../protocol/errors.ts'
import { checkProgressSize, checkResultSize } from '../../protocol/jobs/job-results.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { stringifyJson } from '../plain-json.ts'
import { encodeField, isPassThrough, isSchemaMissing, prepareCodec } from '../serialization.ts'
import type { Codec } from '../topic.ts'
import type { QueueName } from './types.ts'

/** Rejects with `SERIALIZATION_FAILED` or `RESULT_TOO_LARGE`. Null and undefined are stored as no value. */
export async function encodeResult(
  { topic, group, results }: QueueName & { readonly results?: Codec<unknown, unknown> | undefined },
  result: unknown,
  client: ClusterClient,
): Promise<Buffer | null> {
  const bytes = await encodeField(results as Codec<unknown, unknown>, result, client, topic, 'result', false, group)
  checkResultSize(bytes)
  // Copy the application's buffer, which it may reuse before the acknowledgement is sent.
  return bytes !== null && isPassThrough(results) ? Buffer.from(bytes) : bytes
}

/** Registers the schema of the results before any job runs, so that no finished job fails for lack of it. A missing schema is retriable. */
export async function prepareResults(client: ClusterClient, { topic, group }: QueueName, results: Codec<unknown, unknown>): Promise<void> {
  try {
    await prepareCodec(results, client, topic, 'result', group)
  } catch (caught) {
    const cause = TidemarkError.from(caught)
    throw isSchemaMissing(cause) ? new TidemarkError(cause.code, cause.message, { cause, retriable: true }) : cause
  }
}

/** Throws `SERIALIZATION_FAILED` or `RESULT_TOO_LARGE`. */
export function encodeProgress(progress: unknown): string {
  let text: string | undefined
  try {
    text = stringifyJson(progress)
  } catch (error) {
    throw new TidemarkError('SERIALIZATION_FAILED', `the progress of a job is not JSON: ${String(error)}`, { cause: error })
  }
  if (text === undefined) throw new TidemarkError('SERIALIZATION_FAILED', `the progress of a job is ${typeof progress}, expected JSON`)
  checkProgressSize(text)
  return text
}
