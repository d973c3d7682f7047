/**
 * Generates the reference pages of the manual, and the marked blocks in handwritten pages. With `--check`, fails if a page is out of date
 * instead of writing it. Always fails if an export or a public method of the library has no doc comment.
 */
import { existsSync, globSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { clusterChart, latencyChart } from './cluster-tables.ts'
import { cliPage } from './docs/cli.ts'
import { readDeclarations, undocumented } from './docs/declarations.ts'
import { errorsPage } from './docs/errors.ts'
import { httpPage } from './docs/http.ts'
import { clientList, kafkaTable } from './docs/kafka.ts'
import { entryPoints, libraryPages } from './docs/library.ts'
import { figuresOfLongRuns } from './docs/long-runs.ts'
import { metricsPage } from './docs/metrics.ts'
import { permissionsPage } from './docs/permissions.ts'
import { settingsPage } from './docs/settings.ts'
import { performanceBlocks, readCluster } from './performance-tables.ts'
import { root } from './tools.ts'

const read = (path: string): string => readFileSync(join(root, path), 'utf8')
const declarations = readDeclarations(entryPoints(read('package.json')), read)

const pages: Readonly<Record<string, string>> = {
  ...libraryPages(declarations),
  'docs/reference/cli.md': await cliPage(),
  'docs/reference/http-api.md': httpPage(),
  'docs/reference/settings.md': settingsPage(),
  'docs/reference/errors.md': errorsPage(),
  'docs/reference/metrics.md': metricsPage(),
  'docs/reference/permissions.md': permissionsPage(),
  'docs/benchmarks/cluster.svg': clusterChart(readCluster()),
  'docs/benchmarks/latency.svg': latencyChart(readCluster()),
}

const blocks: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  'docs/clients/kafka.md': { clients: clientList(), apis: kafkaTable() },
  'docs/reference/performance.md': performanceBlocks(),
  'docs/reference/testing.md': { figures: figuresOfLongRuns() },
}

for (const name of undocumented(declarations)) fail(`${name} is public, but has no doc comment.`)
const existing = globSync('*.md', { cwd: join(root, 'docs/reference/library') }).map((name) => `docs/reference/library/${name}`)
for (const path of new Set([...Object.keys(pages), ...existing])) update(path, pages[path])
for (const [path, texts] of Object.entries(blocks)) update(path, withBlocks(path, texts))

/** Writes or checks a page. Without `text`, the page must not exist. */
function update(path: string, text: string | undefined): void {
  if (existsSync(join(root, path)) && read(path) === text) return
  if (process.argv.includes('--check'))
    fail(`${path} is out of date. Run \`node scripts/run.mjs scripts/gen-docs.ts\` and commit the result.`)
  else if (text === undefined) rmSync(join(root, path))
  else writeFileSync(join(root, path), text)
}

function fail(message: string): void {
  console.error(message)
  process.exitCode = 1
}

/** Replaces the text between each pair of markers `<!-- name -->` and `<!-- /name -->` in a handwritten page. */
function withBlocks(path: string, texts: Readonly<Record<string, string>>): string {
  return Object.entries(texts).reduce((page, [name, text]) => {
    const [begin, end] = [`<!-- ${name} -->\n`, `<!-- /${name} -->`]
    const [from, to] = [page.indexOf(begin), page.indexOf(end)]
    if (from < 0 || to < from) throw new Error(`${path} has no block ${name}`)
    return `${page.slice(0, from + begin.length)}${text}\n${page.slice(to)}`
  }, read(path))
}
