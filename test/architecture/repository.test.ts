/** Applies the structure and style rules to every file of the project. rules.test.ts shows that each rule can fail. */
import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { describe, expect, it } from 'vitest'
import { accessesState, checkMonitoring, checkMonitoringIsListed, checkTransport, STATE_USERS, TRANSPORT_IMPORTS } from './broker-rules.ts'
import { checkCode, checkComments, checkFunctions, LOCAL_CLOCK_USERS, readsLocalClock } from './code-rules.ts'
import { BROKER_LAYERS, checkCycles, checkImports, PURE, MODULES } from './import-rules.ts'
import { describeFinding, type Finding, parseSource } from './source.ts'
import {
  checkBarrel,
  checkAnchors,
  checkLinks,
  checkNamedFiles,
  checkNoMeasurement,
  checkReadme,
  checkScriptsAreListed,
  checkTexts,
} from './text-rules.ts'
import { CHAOS, E2E, EXTENDED_CHAOS, INTEGRATION, isFast, matches, SLOW_UNIT, UNIT } from '../suites.ts'

const root = dirname(dirname(dirname(fileURLToPath(import.meta.url))))
const paths = execFileSync('git', ['ls-files', '--cached', '--others', '--exclude-standard'], { cwd: root, encoding: 'utf8' })
  .split('\n')
  .filter((path) => path !== '' && existsSync(join(root, path)))
const read = (path: string): string => readFileSync(join(root, path), 'utf8')

const written = paths.filter((path) => /\.([cm]?ts|tsx|mjs)$/.test(path) && !path.startsWith('protocol/gen/') && !path.endsWith('.d.ts'))
const sources = written.map((path) => parseSource(path, read(path)))

describe('the repository', () => {
  it('has source files to check', () => {
    expect(sources.length).toBeGreaterThan(50)
  })

  it('imports only in the allowed direction', () => expectNone(sources.flatMap(checkImports)))

  it('assigns a layer to every entry of broker/', () => {
    const entries = written.filter((path) => path.startsWith('broker/')).map((path) => path.split('/')[1])
    expect(new Set(entries)).toEqual(new Set(BROKER_LAYERS))
  })

  it('lists only existing files as free of I/O', () => {
    expect(PURE.filter((guarded) => !paths.some((path) => path.startsWith(guarded)))).toEqual([])
  })

  it('has no import cycle', () => expectNone(checkCycles(sources)))

  it('declares metrics and warnings in their features', () => expectNone(sources.flatMap(checkMonitoring)))

  it('loads the metrics and warnings of every feature', () => expectNone(checkMonitoringIsListed(sources)))

  it('has transports that only translate', () => expectNone(sources.flatMap(checkTransport)))

  it('has no unused exception for a transport', () => {
    const transports = sources.filter(({ path }) => path.startsWith('broker/transport/'))
    const imported = transports.flatMap(({ imports }) => imports.flatMap(({ valueNames }) => valueNames))
    const allowed = Object.values(TRANSPORT_IMPORTS).flatMap((names) => names.split(/\s+/))
    expect(allowed.filter((name) => !imported.includes(name))).toEqual([])
    const users = transports.filter(({ nodes }) => nodes.some(accessesState)).map(({ path }) => path)
    expect(Object.keys(STATE_USERS).filter((path) => !users.includes(path))).toEqual([])
  })

  it('uses nothing that is banned', () => expectNone(sources.flatMap(checkCode)))

  it('exempts only files that read the local clock from using the cluster time', () => {
    const readers = sources.filter(({ path, nodes }) => path in LOCAL_CLOCK_USERS && nodes.some(readsLocalClock))
    expect(readers.map(({ path }) => path).sort()).toEqual(Object.keys(LOCAL_CLOCK_USERS).sort())
  })

  it('has no type-checker suppression and no untracked to-do in a comment', () => expectNone(sources.flatMap(checkComments)))

  it('has no function longer than a screen', () => expectNone(sources.flatMap(checkFunctions)))

  it('has barrel files only at the package entry points', () => expectNone(paths.flatMap(checkBarrel)))

  it('has a README in every module', () => {
    const modules = Object.keys(MODULES).filter((module) => module !== 'test')
    expectNone(
      modules.flatMap((module) =>
        checkReadme(module, existsSync(join(root, module, 'README.md')) ? read(`${module}/README.md`) : undefined),
      ),
    )
  })

  it('describes every script', () => expectNone(checkScriptsAreListed(paths, read('scripts/README.md'))))

  it('has no broken link', () => {
    const pages = paths.filter((path) => path.endsWith('.md'))
    expectNone(pages.flatMap((path) => checkLinks(path, read(path), (target) => existsSync(join(root, target)))))
  })

  it('has no link to a missing heading', () => {
    const pages = paths.filter((path) => path.endsWith('.md'))
    expectNone(pages.flatMap((path) => checkAnchors(path, read)))
  })

  it('runs every test file in some project', () => {
    const tests = paths.filter((path) => path.endsWith('.test.ts'))
    expect(tests.filter((path) => !matches(path, [...UNIT, ...SLOW_UNIT, ...INTEGRATION, ...E2E]))).toEqual([])
  })

  it('creates network interfaces only in the projects that run after the browser tests', () => {
    const tests = paths.filter((path) => path.endsWith('.test.ts') && !path.startsWith('test/architecture/'))
    const creating = tests.filter((path) => /\/(namespaces|devices)\.ts'|'namespaces'|\('ip',/.test(read(path)))
    expect(creating).toContain('test/chaos/namespaces.test.ts')
    expect(creating.filter((path) => !matches(path, [...CHAOS, ...EXTENDED_CHAOS]))).toEqual([])
  })

  it('has no fast test that sleeps, or measures time or memory', () => {
    const fast = paths.filter((path) => isFast(path) && !path.startsWith('test/architecture/'))
    expectNone(fast.flatMap((path) => checkNoMeasurement(path, read(path))))
  })

  it('refers only to files that exist', () => {
    const texts = [...written, ...paths.filter((path) => path.endsWith('.md'))].filter((path) => !path.startsWith('test/architecture/'))
    expectNone(texts.flatMap((path) => checkNamedFiles(path, read(path), (named) => existsSync(join(root, named)))))
  })

  it('names no package registry and no machine-specific path', () => expectNone(paths.flatMap((path) => checkTexts(path, read(path)))))
})

function expectNone(findings: readonly Finding[]): void {
  expect(findings.map(describeFinding)).toEqual([])
}
