/** Checks that each repository rule rejects an example of a violation and accepts the correct form. */
import { describe, expect, it } from 'vitest'
import { checkCode, checkComments, checkFunctions } from './code-rules.ts'
import { checkCycles, checkImports } from './import-rules.ts'
import { type Finding, parseSource } from './source.ts'
import {
  checkAnchors,
  checkBarrel,
  checkLinks,
  checkNamedFiles,
  checkNoMeasurement,
  checkReadme,
  checkScriptsAreListed,
  checkTexts,
} from './text-rules.ts'

const messages = (findings: readonly Finding[]): string => findings.map(({ line, message }) => `${line}: ${message}`).join('\n')
const imports = (path: string, text: string): string => messages(checkImports(parseSource(path, text)))
const code = (path: string, text: string): string => messages(checkCode(parseSource(path, text)))

describe('imports', () => {
  const wrong: readonly [path: string, text: string, objection: RegExp][] = [
    ['runtime/node.ts', "import { x } from '../protocol/naming/ids.ts'", /runtime\/ may import no other module/],
    ['test/log/x.test.ts', "import fc from 'fast-check'", /support\/properties\.ts/],
    ['log/retention.ts', "import { x } from '../broker/node/server.ts'", /log\/ may import protocol, runtime/],
    ['log/retention.ts', "import type { X } from '../client/types.ts'", /log\/ may import/],
    ['log/retention.ts', "export { x } from '../controller/image.ts'", /log\/ may import/],
    ['log/retention.ts', "type X = import('../controller/image.ts').X", /log\/ may import/],
    ['client/connect.ts', "const x = await import('../broker/node/server.ts')", /client\/ may import schemas, protocol, runtime/],
    ['client/connect.ts', "import { Level } from 'level'", /client\/ may import only the packages @grpc\/grpc-js/],
    ['broker/partitions/partition.ts', "import { connect } from '../../client/connect.ts'", /broker\/ may import/],
    ['log/retention.ts', "import { open } from 'node:fs/promises'", /come from the Runtime/],
    ['broker/partitions/partition.ts', "import { setTimeout } from 'node:timers/promises'", /come from the Runtime/],
    ['log/retention.ts', "import { connect } from 'node:net'", /must not use the network/],
    ['broker/partitions/partition.ts', "import { randomBytes } from 'node:crypto'", /random\.bytes/],
    ['controller/controller.ts', "import { Level } from 'level'", /level-raft-store/],
    ['controller/raft/raft.ts', "import { x } from '../../protocol/naming/ids.ts'", /may import only its own files/],
    ['controller/raft/raft.ts', "import { hash } from 'node:crypto'", /may import only its own files/],
    ['controller/metadata/image.ts', "import { x } from 'node:net'", /sans-I\/O/],
    ['broker/partitions/replication/leader-rules.ts', "import { x } from '../../../runtime/semaphore.ts'", /sans-I\/O/],
    ['broker/partitions/replication/leader-rules.ts', "import { x } from '../../../log/partition-log.ts'", /sans-I\/O/],
    [
      'broker/records/operations/fetch.ts',
      "import { x } from '../../transport/port.ts'",
      /records is a lower layer than broker\/transport/,
    ],
    ['broker/queues/operations/jobs.ts', "import type { Broker } from '../../broker.ts'", /lower layer than broker\/broker\.ts/],
    ['broker/records/topic-writer.ts', "const x = await import('../schedules/schedules.ts')", /lower layer/],
    ['scripts/bench/main.ts', "import { x } from '../../test/sim/run.ts'", /only the shared helpers/],
    ['test/support/random.ts', "import { x } from '../../scripts/flags.ts'", /must not depend on them/],
    ['broker/coordinator/shard.ts', "import type { X } from '../groups/live-group.ts'", /lower layer/],
    ['broker/coordinator/shards.ts', "import { X } from '../../protocol/naming/internal-topics.ts'", /independent of the features/],
    ['broker/partitions/partition.ts', "import { nodeRuntime } from '../../runtime/node.ts'", /composition roots/],
    ['cli/topics/topic.ts', "import { startNode } from '../../broker/node/server.ts'", /must not load a server/],
    ['cli/topics/topic.ts', "const x = await import('../../broker/node/server.ts')", /must not load a server/],
    ['cli/node/serve.ts', "import { startNode } from '../../broker/node/server.ts'", /by import\(\)/],
    ['cli/node/serve.ts', "const x = await import('../../log/tools/dump.ts')", /only cli\/node\/log\.ts/],
    ['console/app.tsx', "import { X } from '../protocol/gen/tidemark/v1/log.ts'", /types only/],
    ['console/app.tsx', "import type { X } from '../broker/broker.ts'", /console\/ may import/],
    ['cli/main.ts', "import type { X } from '../controller/controller.ts'", /cli\/ may import/],
    ['testing/index.ts', "import { x } from '../test/support.ts'", /testing\/ may import/],
  ]
  it.each(wrong)('rejects in %s: %s', (path, text, objection) => expect(imports(path, text)).toMatch(objection))

  const right: readonly [path: string, text: string][] = [
    [
      'log/retention.ts',
      "import { x } from '../protocol/naming/ids.ts'\nimport type { Files } from '../runtime/runtime.ts'\nimport { y } from './checkpoint.ts'",
    ],
    ['cli/node/serve.ts', "import type { X } from '../../broker/node/server.ts'\nconst x = await import('../../broker/node/server.ts')"],
    ['cli/node/log.ts', "const x = await import('../../log/tools/dump.ts')"],
    ['controller/quorum/level-raft-store.ts', "import { Level } from 'level'"],
    ['broker/partitions/partition.ts', "import { createHash } from 'node:crypto'"],
    ['broker/partitions/replication/leader-rules.ts', "import type { PartitionLog } from '../../../log/partition-log.ts'"],
    ['broker/node/server.ts', "import { nodeRuntime } from '../../runtime/node.ts'"],
    ['controller/raft/raft.ts', "import { x } from './progress.ts'"],
    ['protocol/gen/log.ts', "import { BinaryReader } from '@bufbuild/protobuf/wire'"],
  ]
  it.each(right)('accepts in %s: %s', (path, text) => expect(imports(path, text)).toBe(''))

  it('finds a cycle', () => {
    const cycle = [
      parseSource('log/a.ts', "import { b } from './b.ts'"),
      parseSource('log/b.ts', "import { c } from './c.ts'"),
      parseSource('log/c.ts', "import { type A, a } from './a.ts'"),
    ]
    expect(messages(checkCycles(cycle))).toContain('log/a.ts → log/b.ts → log/c.ts → log/a.ts')
    expect(checkCycles(cycle.slice(0, 2))).toEqual([])
  })

  it.each(["import type { B } from './b.ts'", "const b = await import('./b.ts')"])('counts %s in the product but not in tests', (text) => {
    const cycles = (directory: string): readonly Finding[] =>
      checkCycles([parseSource(`${directory}/a.ts`, text), parseSource(`${directory}/b.ts`, "import { a } from './a.ts'")])
    expect(cycles('log')).toHaveLength(1)
    expect(cycles('test')).toEqual([])
  })
})

describe('code', () => {
  const wrong: readonly [path: string, text: string, objection: RegExp][] = [
    ['log/a.ts', 'const x = Date.now()', /clock\.now/],
    ['log/a.ts', 'const x = new Date()', /clock\.now/],
    ['broker/a.ts', 'const now = Date.now', /clock\.now/],
    ['broker/a.ts', 'const x = this.#broker.runtime.clock.now()', /use ClusterTime/],
    ['controller/a.ts', 'class A { #clock; x = this.#clock.now }', /use ClusterTime/],
    ['log/a.ts', 'const { now } = runtime.clock', /use ClusterTime/],
    ['log/a.ts', 'const { clock: { now } } = runtime', /use ClusterTime/],
    ['broker/a.ts', 'const time = ownTime(clock)', /use ClusterTime/],
    ['client/a.ts', 'const x = AbortSignal.any([a, b])', /linkAbort/],
    ['log/a.ts', 'const x = a instanceof Error', /isError/],
    ['client/a.ts', 'const x = a instanceof Date', /isDate/],
    ['client/a.ts', 'const x = Math.random()', /random\.float/],
    ['client/a.ts', 'const x = performance.now()', /clock\.monotonic/],
    ['controller/a.ts', 'const x = crypto.randomUUID()', /random\.bytes/],
    ['client/a.ts', 'setTimeout(run, 5)', /timers\.after/],
    ['client/a.ts', 'globalThis.setInterval(run, 5)', /timers\.every/],
    ['broker/a.ts', 'setImmediate(run)', /timers\.nextTurn/],
    ['broker/a.ts', 'const later = setTimeout', /timers\.after/],
    ['broker/a.ts', 'open({ every: setInterval })', /timers\.every/],
    ['broker/a.ts', "const x = process.env['HOME']", /composition roots/],
    ['broker/a.ts', "throw new Error('no')", /TidemarkError/],
    ['log/a.ts', "throw new TypeError('no')", /invariant/],
    ['log/tail-cache.ts', 'const x = Buffer.concat(parts)', /every batch/],
    ['cli/a.ts', 'enum Colour { red }', /as const/],
    ['cli/a.ts', 'export default 3', /use a named export/],
    ['cli/a.ts', 'export function f(x: any): void {}', /unknown/],
    ['test/log/a.test.ts', "it.only('works', () => {})", /every other test/],
    ['test/log/a.test.ts', "describe.skip('works', () => {})", /with a reason/],
    ['test/log/a.test.ts', 'await expect.poll(isOpen, { timeout: 5000 }).toBe(true)', /too short for a busy machine/],
  ]
  it.each(wrong)('rejects in %s: %s', (path, text, objection) => expect(code(path, text)).toMatch(objection))

  const right: readonly [path: string, text: string][] = [
    ['runtime/node.ts', 'export const now = (): number => Date.now()'],
    ['cli/a.ts', "setTimeout(run, 5); throw new Error('no')"],
    ['log/a.ts', 'const x = new Date(timestampMs); const y = this.#timers.after(5, run); const z = value.valueOf()'],
    ['log/a.ts', "throw new TidemarkError('UNKNOWN_TOPIC', 'no such topic')"],
    ['vitest.config.ts', 'export default {}'],
    ['broker/a.ts', 'const x = broker.time.now() + clock.monotonic()'],
    ['client/a.ts', 'const x = clock.now()'],
    ['broker/config/config.ts', 'const x = process.env'],
    ['test/log/a.test.ts', "it('works', (context) => context.skip('needs root'))"],
    ['test/log/a.test.ts', 'await expect.poll(isOpen).toBe(true); await expect.poll(isOpen, { timeout: 60_000 }).toBe(true)'],
  ]
  it.each(right)('accepts in %s: %s', (path, text) => expect(code(path, text)).toBe(''))

  it('reports the line number', () => expect(code('log/a.ts', '\n\nconst x = Date.now()')).toMatch(/^3: /))

  it('rejects a type-checker suppression and a to-do without an issue', () => {
    // Assembled from parts, so that this file passes the rules itself.
    const comment = (text: string): string => messages(checkComments(parseSource('log/a.ts', `// ${text}\nconst x = 1`)))
    expect(comment(['@ts', 'ignore'].join('-'))).toMatch(/fix the type error/)
    expect(comment(['TO', 'DO: later'].join(''))).toMatch(/without an issue/)
    expect(comment(['TO', 'DO(#12): later'].join(''))).toBe('')
  })

  it('rejects a function of more than seventy lines', () => {
    const body = (lines: number): string => `function f() {\n${'  g()\n'.repeat(lines - 2)}}`
    expect(messages(checkFunctions(parseSource('log/a.ts', body(71))))).toMatch(/a function of 71 lines/)
    expect(checkFunctions(parseSource('log/a.ts', body(70)))).toEqual([])
  })
})

describe('files', () => {
  it('rejects a module without a README, and a README that is too long', () => {
    expect(messages(checkReadme('log', undefined))).toMatch(/is missing/)
    expect(messages(checkReadme('log', 'line\n'.repeat(41)))).toMatch(/41 lines/)
    expect(checkReadme('log', 'line\n'.repeat(40))).toEqual([])
  })

  it('rejects a barrel file that is not a package entry point', () => {
    expect(messages(checkBarrel('log/index.ts'))).toMatch(/barrel/)
    expect(checkBarrel('client/index.ts')).toEqual([])
    expect(checkBarrel('log/segments/offset-index.ts')).toEqual([])
  })

  it('rejects a script that scripts/README.md does not mention', () => {
    const paths = ['scripts/lint.ts', 'scripts/bench/produce.ts', 'log/a.ts']
    expect(messages(checkScriptsAreListed(paths, '`bench/`'))).toMatch(/is not listed/)
    expect(checkScriptsAreListed(paths, '`lint.ts` and `bench/`')).toEqual([])
  })

  it('rejects a broken link', () => {
    const exists = (path: string): boolean => path === 'docs/errors.md'
    expect(messages(checkLinks('docs/README.md', 'first\nsee [errors](error.md)', exists))).toBe(
      '2: links to docs/error.md, which does not exist',
    )
    expect(
      checkLinks('docs/README.md', '[a](errors.md#codes) [b](https://example.org/x) [c](#here) [d](../docs/errors.md)', exists),
    ).toEqual([])
  })

  it('rejects a reference to a missing file in a page or a comment', () => {
    const exists = (path: string): boolean => path === 'log/segments/segment.ts'
    expect(messages(checkNamedFiles('log/a.ts', '/** See `log/segments/segment.ts` and\n * `log/segments.ts`. */', exists))).toBe(
      '2: refers to log/segments.ts, which does not exist',
    )
  })

  it('rejects a registry URL and a machine-specific path', () => {
    expect(messages(checkTexts('a.md', `see https://${['registry', 'npmjs', 'org'].join('.')}/x`))).toMatch(/package registry/)
    expect(messages(checkTexts('a.json', ['"resolved"', ' "https://x"'].join(':')))).toMatch(/package URL/)
    expect(messages(checkTexts('a.ts', `const x = '${['', 'home', 'me', 'x'].join('/')}'`))).toMatch(/machine-specific/)
    expect(checkTexts('a.ts', "const x = 'docs/home/x' // https://example.org/home/x")).toEqual([])
  })
})

it('finds a link to a missing heading', () => {
  const pages: Record<string, string> = {
    'docs/a.md': '# A\n[ok](b.md#client-certificates-mtls) [ok](#a)\n[comment](b.md#comment)',
    'docs/b.md': '## Client certificates (mTLS)\n```sh\n# comment\n```\n',
  }
  expect(messages(checkAnchors('docs/a.md', (path) => pages[path] ?? ''))).toBe('3: links to #comment, but docs/b.md has no such heading')
})

it.each(['performance.now()', 'process.threadCpuUsage()', 'process.memoryUsage()', 'setTimeout(resolve, 5)'])(
  'finds %s in a fast test',
  (text) => {
    expect(checkNoMeasurement('test/log/a.test.ts', `await time.advance(5)\n${text}`)).toMatchObject([{ line: 2 }])
  },
)
