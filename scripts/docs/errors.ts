/** Generates the reference of error codes. */
import { ERRORS } from '../../protocol/errors.ts'
import { generatedFrom, sentence } from './markdown.ts'

export function errorsPage(): string {
  const sections = Object.entries(ERRORS).map(([code, { number, retriable, text, help }]) =>
    [`## ${code}`, '', `${sentence(text)} ${help}`, '', `Number ${number}${retriable ? ', retriable' : ''}.`, ''].join('\n'),
  )
  return [
    '# Errors',
    '',
    'Every error has one of these codes. It appears as `TidemarkError.code` in the client library, as `ErrorDetail.code` in the gRPC API, and in',
    'brackets in CLI messages. Match on the code, whose meaning never changes, rather than on the message.',
    '',
    '*Retriable* means that the same request may succeed later. The client library retries such errors until its deadline.',
    '',
    'A failed send also has an `outcome`: `failed` (the record was definitely not written) or `indeterminate` (it may have been written).',
    '',
    'Each code also has a stable number. Numbers below 1000 are those of the same errors in Kafka.',
    '',
    generatedFrom('`protocol/errors.ts`'),
    '',
    ...sections,
  ].join('\n')
}
