/** Reads the `mirrors` section, and converts a mirror's settings back to that form. */
import type { MirrorSettings } from '../../../protocol/gen/tidemark/v1/mirror_types.ts'
import { formatDuration, formatSize } from '../../../protocol/text/units.ts'
import { settingsOf } from '../mirror-calls.ts'
import type { CreateMirrorOptions } from '../mirror-types.ts'
import type { ExportedMirror } from './export-types.ts'
import { type Field, isMapping } from './field.ts'

export const MIRROR_DEFAULTS: Readonly<Record<string, string | boolean>> = {
  topics: '.*',
  excludeTopics: '',
  groups: '.*',
  acls: false,
  quotas: false,
  schemaRegistry: '',
  throttle: 'off',
  retention: formatDuration(0),
}

export interface DesiredMirror {
  readonly field: Field
  readonly name: string
  readonly options: CreateMirrorOptions
  readonly settings: MirrorSettings
  readonly paused: boolean | undefined
}

export function readMirrors(section: Field): DesiredMirror[] {
  return section.entries().flatMap(([name, field]) => {
    const problemsBefore = field.problems.length
    if (!field.hasFields(['from', 'paused', ...Object.keys(MIRROR_DEFAULTS)], { source: 'from' })) return []
    const values = Object.entries(MIRROR_DEFAULTS).map(([key, reset]) => {
      const read = (one: Field) => (reset === false ? one.boolean() : key === 'retention' ? one.duration(60_000) : one.scalar())
      return [key, field.get(key).nullable(reset, read)] as const
    })
    const options = { ...Object.fromEntries(values), from: readSource(field.get('from').required()) } as CreateMirrorOptions
    const paused = field.get('paused').boolean()
    const settings = field.problems.length > problemsBefore ? undefined : field.attempt(() => settingsOf(options))
    return settings === undefined ? [] : [{ field, name, options, settings, paused }]
  })
}

function readSource(from: Field): unknown {
  const addresses = (field: Field) => field.oneOrMore().map((one) => one.text())
  if (!isMapping(from.value)) return { brokers: addresses(from) }
  from.hasFields(['brokers', 'tls', 'sasl'])
  const [tls, sasl] = [from.get('tls'), from.get('sasl')]
  // Unlike the errors of `Field`, this one quotes no value.
  for (const [, one] of [tls, sasl].flatMap((parent) => (isMapping(parent.value) ? parent.entries() : [])))
    if (typeof one.value !== 'string' && !Buffer.isBuffer(one.value)) one.fail('expected a string')
  return { brokers: addresses(from.get('brokers').required()), tls: isMapping(tls.value) ? tls.value : tls.boolean(), sasl: sasl.value }
}

/** The settings other than the source, without secrets. */
export function visibleSettings(settings: MirrorSettings): Record<string, string | boolean | undefined> {
  const { source: _source, schemaRegistry, throttleBytesPerSecond: rate, retentionMs, ...others } = settings
  const url = URL.parse(schemaRegistry ?? '')
  return {
    ...others,
    schemaRegistry:
      schemaRegistry && (url?.host && !url.pathname.includes('@') ? url.origin + url.pathname.replace(/\/$/, '') : '(invalid)'),
    throttle: rate === undefined ? undefined : rate === 0 ? 'off' : formatSize(rate),
    retention: retentionMs === undefined ? undefined : formatDuration(retentionMs),
  }
}

/** `reference` returns the placeholder for a secret. */
export function mirrorSpec(settings: MirrorSettings, paused: boolean, reference: (purpose: string) => { env: string }): ExportedMirror {
  const { brokers = [], tls, ca, cert, serverName, mechanism, user = '' } = settings.source ?? {}
  const own = Object.entries(visibleSettings(settings)).filter(([key, value]) => value !== undefined && value !== MIRROR_DEFAULTS[key])
  return {
    from: {
      brokers,
      ...(tls && { tls: { ...(ca && { ca }), ...(cert && { cert, key: reference('key') }), ...(serverName && { serverName }) } }),
      ...(mechanism && { sasl: { mechanism, user, password: reference('password') } }),
    },
    ...Object.fromEntries(own),
    // The node omits the credentials from the URL, so applying what it returns would remove them.
    ...(settings.schemaRegistry && { schemaRegistry: reference('schema_registry') }),
    ...(paused && { paused }),
  }
}
