/** Converts between the messages of the `DeadLetters` service and the paged requests and results of `broker/queues/dead-letters/`. */
import type {
  DeadLetter,
  DropDeadLettersRequest,
  DropDeadLettersResponse,
  ListDeadLettersRequest,
  ListDeadLettersResponse,
  RedriveDeadLettersRequest,
  RedriveDeadLettersResponse,
} from '../../protocol/gen/tidemark/v1/dead_letters.ts'
import { fromRecordMessage, toRecordMessage } from '../../protocol/records/record-message.ts'
import {
  EMPTY_PAGE,
  type LetterFilter,
  type ListedLetter,
  type Page,
  type PageRequest,
  type SkippedLetter,
} from '../queues/dead-letters/page.ts'

type ChangeRequest = RedriveDeadLettersRequest & DropDeadLettersRequest
type ChangeResponse = RedriveDeadLettersResponse & DropDeadLettersResponse

const NO_FILTER: LetterFilter = { reasonContains: '', sinceMs: 0 }

export function decodeListRequest({ filter = NO_FILTER, countOnly, keysOnly, ...page }: ListDeadLettersRequest): PageRequest {
  const detail = countOnly ? 'none' : keysOnly ? 'keys' : 'full'
  return { ...page, action: 'list', filter, isDryRun: true, detail, requestId: '' }
}

export function decodeChangeRequest(action: 'redrive' | 'drop', message: ChangeRequest): PageRequest {
  const { filter = NO_FILTER, dryRun, includeLetters, ...page } = message
  return { ...page, action, filter, isDryRun: dryRun, detail: includeLetters ? 'full' : 'none' }
}

/** Builds one request message that fits the list, redrive and drop RPCs. Each RPC encodes only the fields that it defines. */
export function encodePageRequest(request: PageRequest): ListDeadLettersRequest & ChangeRequest {
  const { isDryRun, detail } = request
  return { ...request, dryRun: isDryRun, countOnly: detail === 'none', keysOnly: detail === 'keys', includeLetters: detail === 'full' }
}

export function encodePage(page: Page): ListDeadLettersResponse & ChangeResponse {
  return { ...page, letters: page.letters.map(encodeLetter), reasons: [...page.reasons], skipped: [...page.skipped] }
}

export function decodePage(response: ListDeadLettersResponse | ChangeResponse): Page {
  const skipped = ('skipped' in response ? response.skipped : []) as SkippedLetter[]
  return { ...EMPTY_PAGE, ...response, letters: response.letters.map(decodeLetter), skipped }
}

function encodeLetter(letter: ListedLetter): DeadLetter {
  return { ...letter, offset: letter.record.offset, record: toRecordMessage(letter.record) }
}

function decodeLetter({ offset, record, ...letter }: DeadLetter): ListedLetter {
  return { ...letter, record: { offset, ...fromRecordMessage(record) } }
}
