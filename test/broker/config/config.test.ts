import { describe, expect, it } from 'vitest'
import { type ConfigSources, defaultNodeConfig, environmentName, loadNodeConfig } from '../../../broker/config/config.ts'
import { NODE_SETTINGS } from '../../../broker/config/node-settings.ts'
import { parseListenAddress } from '../../../broker/config/setting-values.ts'
import { TOPIC_SETTINGS } from '../../../protocol/settings/topic-config.ts'
import { parseSize } from '../../../protocol/text/units.ts'

const entryOf = (sources: ConfigSources, key: string) => loadNodeConfig(sources).entries.find((entry) => entry.key === key)
const invalid = (message: RegExp) => expect.objectContaining({ code: 'INVALID_CONFIG', message: expect.stringMatching(message) })

describe('setting precedence', () => {
  const flags = { data_dir: 'by-flag' }
  const environment = { TIDEMARK_DATA_DIR: 'by-environment' }
  const file = { data_dir: 'by-file' }

  it.each([
    [{ flags, environment, file }, 'by-flag', 'flag'],
    [{ environment, file }, 'by-environment', 'environment'],
    [{ file }, 'by-file', 'file'],
    [{ file, defaults: { data_dir: 'by-command' } }, 'by-file', 'file'],
    [{ defaults: { data_dir: 'by-command' } }, 'by-command', 'default'],
    [{}, './tidemark-data', 'default'],
  ])('%j gives %s, from the %s', (sources, value, source) => {
    expect(loadNodeConfig(sources).config.dataDir).toBe(value)
    expect(entryOf(sources, 'data_dir')).toMatchObject({ value, source })
  })

  it('counts an empty variable as not set', () => {
    expect(entryOf({ environment: { TIDEMARK_LISTEN: '' } }, 'listen')).toMatchObject({ value: '127.0.0.1:9092', source: 'default' })
  })

  it('finds settings of a section by nesting, by a dotted key and by an underscore in the environment', () => {
    expect(environmentName('limits.fetch_bytes')).toBe('TIDEMARK_LIMITS_FETCH_BYTES')
    const sources = [
      { file: { limits: { fetch_bytes: '2MiB' } } },
      { file: { 'limits.fetch_bytes': '2MiB' } },
      { environment: { TIDEMARK_LIMITS_FETCH_BYTES: '2MiB' } },
      { flags: { 'limits.fetch_bytes': '2097152' } },
    ]
    expect(sources.map((source) => loadNodeConfig(source).config.limits.fetchBytesMax)).toEqual(sources.map(() => 2 * 1024 * 1024))
  })

  it('ignores unrelated environment variables', () => {
    expect(() => loadNodeConfig({ environment: { TIDEMARK_SERVICE_HOST: 'x', TIDEMARK_BOOTSTRAP: 'y' } })).not.toThrow()
  })
})

describe('values', () => {
  it('become numbers of bytes and milliseconds, lists and booleans', () => {
    const { config } = loadNodeConfig({
      file: {
        retention_check: '1.5m',
        roles: ['broker', 'controller'],
        auto_create_topics: true,
        node_id: 7,
        limits: { tail_cache: '1GiB' },
      },
    })
    expect(config).toMatchObject({ retentionCheckMs: 90_000, roles: ['broker', 'controller'], autoCreateTopics: true, nodeId: 7 })
    expect(config.limits.tailCacheBytes).toBe(1024 ** 3)
  })

  it.each([
    ['9092', { host: '127.0.0.1', port: 9092 }],
    ['localhost:0', { host: 'localhost', port: 0 }],
    ['[::1]:9092', { host: '::1', port: 9092 }],
  ])('%s is an address', (text, address) => {
    expect(parseListenAddress('listen', text)).toEqual(address)
  })

  it.each(['', 'nowhere', '127.0.0.1:', '127.0.0.1:99999', '::1:9092', 'a b:1'])('%j is not an address', (text) => {
    expect(() => parseListenAddress('listen', text)).toThrow(invalid(/listen is/))
  })

  it.each([
    ['node_id', '-1', /whole number/],
    ['node_id', '4294967296', /expected 0 to 2147483647/],
    ['insecure', 'yes', /true or false/],
    ['log_level', 'loud', /debug, info, warn, error, silent/],
    ['roles', 'broker,broker', /broker, controller or both/],
    ['roles', 'broker', /requires `join`/],
    ['retention_check', '1ms', /100ms to 1d/],
    ['limits.fetch_bytes', '3 bananas', /a size such as/],
  ])('%s=%s is rejected, and the error lists the allowed values', (key, text, message) => {
    expect(() => loadNodeConfig({ flags: { [key]: text } })).toThrow(invalid(message))
  })
})

describe('keys', () => {
  it.each([
    [{ flags: { listne: '1' } }, /unknown setting "listne" \(flag\); did you mean listen\?/],
    [{ file: { limits: { fetch_byte: 1 } }, filePath: 'my.yaml' }, /"limits\.fetch_byte" \(my\.yaml\); did you mean limits\.fetch_bytes\?/],
    [{ file: { completely_else: 1 } }, /unknown setting "completely_else"/],
  ])('that are unknown are rejected: %j', (sources, message) => {
    expect(() => loadNodeConfig(sources)).toThrow(invalid(message))
  })

  it.each([['just text'], [[1, 2]], [7]])('a file that is %j is refused', (file) => {
    expect(() => loadNodeConfig({ file, filePath: 'my.yaml' })).toThrow(invalid(/my\.yaml: expected a mapping of settings/))
  })

  it('that contain themselves, as YAML aliases allow, are rejected', () => {
    const file: Record<string, unknown> = {}
    file.limits = file
    expect(() => loadNodeConfig({ file })).toThrow(expect.objectContaining({ code: 'INVALID_CONFIG' }))
  })

  it('an empty file is fine', () => {
    expect(loadNodeConfig({ file: null }).config).toEqual(loadNodeConfig({}).config)
  })
})

describe('listening', () => {
  it.each(['127.0.0.1:1', '127.9.9.9:1', 'localhost:1', '[::1]:1'])('on %s needs no opt-in', (listen) => {
    expect(() => loadNodeConfig({ flags: { listen } })).not.toThrow()
  })

  it.each(['0.0.0.0:1', '[::]:1', '192.168.1.4:1', 'example.com:1'])('on %s is rejected without an explicit opt-in', (listen) => {
    expect(() => loadNodeConfig({ flags: { listen } })).toThrow(expect.objectContaining({ code: 'INSECURE_LISTEN' }))
    expect(loadNodeConfig({ flags: { listen, insecure: 'true' } }).config.insecure).toBe(true)
  })

  it('may be on several ports', () => {
    const { config } = loadNodeConfig({ file: { listen: ['127.0.0.1:9092', '[::1]:9092', '127.0.0.1:0', '127.0.0.1:0'] } })
    expect(config.listen.map(({ host, port }) => [host, port])).toEqual([
      ['127.0.0.1', 9092],
      ['::1', 9092],
      ['127.0.0.1', 0],
      ['127.0.0.1', 0],
    ])
  })

  it.each([
    ['127.0.0.1:9092,9092', /distinct ports, but 9092 appears twice/],
    ['0.0.0.0:9092,10.0.0.1:9092', /9092 appears twice/],
    ['127.0.0.1:9092,', /expected an address/],
    [Array.from({ length: 10 }, (_, at) => `127.0.0.1:${9000 + at}`).join(), /at most 9 addresses/],
  ])('on %s is rejected even with an opt-in', (listen, message) => {
    expect(() => loadNodeConfig({ flags: { listen, insecure: 'true' } })).toThrow(invalid(message))
  })

  it('on several ports is rejected if one is exposed without an opt-in', () => {
    const listen = '127.0.0.1:1,0.0.0.0:2'
    expect(() => loadNodeConfig({ flags: { listen } })).toThrow(expect.objectContaining({ code: 'INSECURE_LISTEN' }))
  })
})

describe('TLS', () => {
  const files = { 'tls.cert': 'node.pem', 'tls.key': 'node.key' }

  it('is required if a certificate is configured, unless tls.mode overrides that', () => {
    const tlsOf = (more = {}) => loadNodeConfig({ flags: { ...files, ...more } }).config.tls
    expect(tlsOf()).toEqual({ cert: 'node.pem', key: 'node.key', ca: '', isRequired: true, clientAuth: 'none' })
    expect(tlsOf({ 'tls.mode': 'optional' })?.isRequired).toBe(false)
    expect(tlsOf({ 'tls.mode': 'off' })).toBeUndefined()
  })

  it.each([
    [{ 'tls.mode': 'required' }, /tls\.mode requires tls\.cert/],
    [{ 'tls.cert': 'node.pem' }, /requires tls\.key/],
    [{ ...files, 'tls.client_auth': 'need' }, /tls\.client_auth=need requires tls\.ca/],
  ])('rejects a misleading configuration: %j', (flags, message) => {
    expect(() => loadNodeConfig({ flags })).toThrow(invalid(message))
  })

  it('with mandatory client certificates lets a node listen beyond loopback', () => {
    const flags = { ...files, listen: '0.0.0.0:9092', 'tls.ca': 'ca.pem', 'tls.client_auth': 'need' }
    expect(() => loadNodeConfig({ flags })).not.toThrow()
    for (const less of [{ 'tls.mode': 'optional' }, { 'tls.client_auth': 'want' }])
      expect(() => loadNodeConfig({ flags: { ...flags, ...less } })).toThrow(expect.objectContaining({ code: 'INSECURE_LISTEN' }))
  })
})

describe('the advertised address', () => {
  const listen = '0.0.0.0:9092'
  const load = (flags: Readonly<Record<string, string>>) => loadNodeConfig({ flags: { listen, insecure: 'true', ...flags } })

  it.each(['0.0.0.0:9092', '[::]:9092', '[0:0:0:0:0:0:0:0]:9092', 'example.com:0', 'example.com:9092,0.0.0.0:9092'])(
    'must be connectable: %s is not',
    (advertise) => {
      expect(() => load({ advertise })).toThrow(invalid(/clients cannot connect to/))
    },
  )

  it('has at most one address per port, unless there is a single port', () => {
    const advertise = 'a:1,b:2,c:3'
    expect(() => load({ listen: '0.0.0.0:1,0.0.0.0:2', advertise })).toThrow(invalid(/advertise has 3 addresses but listen has only 2/))
    expect(() => load({ listen: '0.0.0.0:1,0.0.0.0:2,0.0.0.0:3,0.0.0.0:4', advertise })).not.toThrow()
    expect(() => load({ advertise })).not.toThrow()
  })

  it.each([{ join: '10.0.0.1:9092' }, { voters: '2@10.0.0.2:9092', roles: 'broker' }])(
    'is required in a multi-node cluster: %j',
    (flags) => {
      expect(() => load(flags)).toThrow(invalid(/0\.0\.0\.0:9092 .* set advertise/))
      expect(() => load({ ...flags, advertise: '10.0.0.9:9092' })).not.toThrow()
    },
  )

  it.each([{}, { voters: '1@10.0.0.1:9092,2@10.0.0.2:9092' }])('is optional if it is known or not needed: %j', (flags) => {
    expect(() => load(flags)).not.toThrow()
  })
})

describe('the settings table', () => {
  it('has valid defaults, and every setting reaches the config', () => {
    expect(loadNodeConfig({}).config.tls).toBeUndefined()
    const { config, entries } = loadNodeConfig({
      flags: { 'tls.cert': 'a', 'tls.key': 'b', 'auth.oidc_issuer': 'https://login.example.com', 'auth.oidc_audience': 'c' },
    })
    expect(entries.map(({ key }) => key)).toEqual(Object.keys(NODE_SETTINGS))
    const { machine: _machine, stallTimeoutMs, limits, groups, queues, transactions, archive, auth, tls = {}, ...rest } = config
    expect(stallTimeoutMs).toBe(1000)
    const { oidc = {}, ...ownAuth } = auth
    const values = [limits, groups, queues, transactions, archive, ownAuth, oidc, tls, rest].flatMap((part) => Object.values(part))
    expect(values).toHaveLength(entries.length)
    expect(values.some((value) => Number.isNaN(value))).toBe(false)
  })

  it.each<[Record<string, string>, number]>([
    [{ session_timeout: '6s' }, 6000],
    [{ election_timeout: '3s' }, 3000],
    [{ election_timeout: '300ms' }, 1000],
  ])('with %o, a node is demoted after a pause of %i ms', (flags, stallTimeoutMs) => {
    expect(loadNodeConfig({ flags }).config.stallTimeoutMs).toBe(stallTimeoutMs)
  })

  it.each<[Record<string, string>, RegExp]>([
    [{ 'auth.mode': 'required', voters: '1@127.0.0.1:9092,2@127.0.0.1:9093' }, /needs auth\.cluster_secret_file/],
    [{ 'auth.oidc_issuer': 'http://login.example.com', 'auth.oidc_audience': 'a' }, /expected an https URL/],
    [{ 'auth.oidc_issuer': 'https://login.example.com' }, /requires auth\.oidc_audience/],
    [{ 'auth.admins': ';', 'auth.admin_password_file': 'a' }, /requires at least one user in auth\.admins/],
  ])('rejects unenforceable or misleading access settings: %j', (flags, problem) => {
    expect(() => loadNodeConfig({ flags })).toThrow(problem)
  })

  it('lets a request carry the largest batch a topic may allow', () => {
    const type = TOPIC_SETTINGS['max.message.bytes']?.type as { readonly max: number }
    const requestBytes = parseSize(NODE_SETTINGS['limits.request_bytes']?.defaultText ?? '', 'limits.request_bytes')
    expect(requestBytes).toBeGreaterThan(type.max)
  })

  it('produces immutable configs', () => {
    const config = defaultNodeConfig({ nodeId: 3, limits: { fetchBytesMax: 5 } })
    expect(config).toMatchObject({ nodeId: 3, limits: { fetchBytesMax: 5, openFilesMax: 4096 } })
    expect([Object.isFrozen(config), Object.isFrozen(config.limits), Object.isFrozen(loadNodeConfig({}).config)]).toEqual([
      true,
      true,
      true,
    ])
  })
})
