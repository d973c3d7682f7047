/** Shared by the tests of declarative configuration. */
import { ApplyError, type Configuration, ConfigurationError } from '../../../client/index.ts'
import { formatProblem } from '../../../client/admin/declarative/errors.ts'

export const SETTINGS = { pushAllow: ['127.0.0.1'] }

/** No test produces to the topic of a webhook, so this URL receives no request. */
export const URL = 'http://127.0.0.1:1/hooks'

export function secretOf(fill: number): string {
  return `whsec_${Buffer.alloc(32, fill).toString('base64')}`
}

/** A configuration with one resource of each kind. All names start with `prefix`. */
export function everyKind(prefix: string) {
  const [from, to, quiet] = [`${prefix}-in`, `${prefix}-out`, `${prefix}-quiet`]
  return {
    topics: { [from]: { partitions: 2, retention: '7d' }, [to]: { 'cleanup.policy': 'compact,delete' }, [quiet]: {} },
    acls: [{ user: prefix, operation: ['read', 'write'], topic: `${prefix}*` }],
    quotas: [{ user: prefix, produce: '1MiB' }],
    schedules: { [prefix]: { cron: '0 3 29 2 *', zone: 'Europe/Berlin', to: from, key: 'k', value: { of: 'sales' } } },
    webhooks: { [`${prefix}-hook`]: { topic: quiet, url: URL, secret: secretOf(1), headers: { authorization: 'Bearer hunter2' } } },
    routes: { [`${prefix}-route`]: { from, to, filter: ['key=a', 'key=b'] } },
  } as const satisfies Configuration
}

export async function problemsOf(call: Promise<unknown>): Promise<string[]> {
  const error = await call.catch((caught: unknown) => caught)
  if (error instanceof ConfigurationError) return error.problems.map(formatProblem)
  throw new Error('expected a ConfigurationError', { cause: error })
}

export async function failureOf(call: Promise<unknown>): Promise<ApplyError> {
  const error = await call.catch((caught: unknown) => caught)
  if (error instanceof ApplyError) return error
  throw new Error('expected an ApplyError', { cause: error })
}
