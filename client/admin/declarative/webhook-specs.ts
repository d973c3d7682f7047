/** Reads the `webhooks` section of a configuration. Problems never quote a URL, a header value or a secret. */
import { validateGroupId } from '../../../protocol/naming/names.ts'
import { parseDuration, UINT32_MAX } from '../../../protocol/text/units.ts'
import { WEBHOOK_DEFAULTS } from '../../../protocol/settings/webhook-defaults.ts'
import type { Field } from './field.ts'

/** An undefined field keeps the value of an existing webhook. */
export interface DesiredWebhook {
  readonly field: Field
  readonly name: string
  readonly topic: string
  readonly url: string
  readonly secret: string | undefined
  readonly filter: readonly string[] | undefined
  /** A null value removes the header. */
  readonly headers: ReadonlyMap<string, string | null>
  readonly concurrency: number | undefined
  readonly attemptsMax: number | undefined
  readonly timeoutMs: number | undefined
  readonly backoffMs: number | undefined
  readonly fromStart: boolean
  readonly paused: boolean | undefined
}

const FIELDS = ['topic', 'url', 'secret', 'filter', 'headers', 'concurrency', 'attempts', 'timeout', 'backoff', 'start', 'paused']
const SYNONYMS = { to: 'url', from: 'topic', answerWithin: 'timeout', retries: 'attempts', fromStart: 'start' }

/** A timeout or backoff below this needs a unit. */
const PLAUSIBLE_MS = 1000

export function readWebhooks(section: Field): DesiredWebhook[] {
  return section.entries().flatMap(([name, field]) => {
    const isValid = field.name(name, validateGroupId) !== undefined
    if (!field.hasFields(FIELDS, SYNONYMS)) return []
    const topic = field.get('topic').required().topic()
    const url = urlOf(field.get('url').required())
    const secret = field.get('secret')
    const settings = {
      secret: secret.value === '' ? secret.fail('the secret is empty') : secret.text(),
      filter: field.get('filter').filter(),
      headers: headersOf(field.get('headers')),
      concurrency: field.get('concurrency').nullable(WEBHOOK_DEFAULTS.concurrency, (count) => count.count()),
      attemptsMax: field.get('attempts').nullable(WEBHOOK_DEFAULTS.attemptsMax, (count) => count.count()),
      timeoutMs: field.get('timeout').nullable(WEBHOOK_DEFAULTS.timeoutMs, millisecondsOf),
      backoffMs: field.get('backoff').nullable(WEBHOOK_DEFAULTS.backoffMs, millisecondsOf),
      fromStart: field.get('start').choice(['latest', 'earliest']) === 'earliest',
      paused: field.get('paused').boolean(),
    }
    return isValid && topic !== undefined && url !== undefined ? [{ field, name, topic, url, ...settings }] : []
  })
}

function urlOf(field: Field): string | undefined {
  const text = field.text()
  if (text === undefined || /^https?:$/.test(URL.parse(text)?.protocol ?? '')) return text
  return field.fail('expected a URL such as https://example.com/hooks')
}

function millisecondsOf(field: Field): number | undefined {
  const text = field.duration(PLAUSIBLE_MS)
  const ms = text === undefined ? undefined : field.attempt(() => parseDuration(text, String(field.path.at(-1))))
  return ms === 0 || (ms ?? 0) > UINT32_MAX ? field.fail(`${text} is out of range`) : ms
}

function headersOf(section: Field): DesiredWebhook['headers'] {
  const headers = new Map<string, string | null>()
  const seen = new Set<string>()
  for (const [name, field] of section.entries()) {
    const value = field.nullable(null, () => field.text())
    if (seen.has(name.toLowerCase())) field.fail('the header is set twice; header names are case-insensitive')
    else if (value === '') field.fail('the value is empty; null removes the header')
    else if (value !== undefined) headers.set(name, value)
    seen.add(name.toLowerCase())
  }
  return headers
}
