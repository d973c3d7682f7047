/**
 * Runs the examples of README.md and docs/http.md in order against a fresh `tidemark dev`: once on a single node, and once through each
 * of two nodes of a three-node cluster, so that requests also reach a node that is not the leader.
 */
import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished } from 'vitest'
import { type Example, ROOT, Terminal } from './terminal.ts'

const PAGES = [
  { page: 'README.md', expected: ['greeting -> hello, world', 'committed', 'c1 9 0n', '"value":{"total":9}'] },
  {
    page: 'docs/http.md',
    expected: ['"written":100000', '"value":{"total":9}', 'id: ', '{"settled":1}', '"openapi":"3.1.0"', '"name":"orders"'],
  },
]

const TARGETS = [{ node: 1, nodeCount: 1 }, ...[1, 2].map((node) => ({ node, nodeCount: 3 }))]

/** The languages of code blocks that show data and are not run. */
const NOT_CODE = ['', 'json', 'text']

/** Matches code blocks that start nodes. They are not run, because the test starts its own nodes on free ports. */
const STARTS_NODES = /^(npm start|\.\/tidemark dev|docker compose)\b/m

const curlVersion = Number(/^curl (\d+\.\d+)/.exec(spawnSync('curl', ['--version'], { encoding: 'utf8' }).stdout ?? '')?.[1] ?? 0)
const hasKcat = spawnSync('kcat', ['-V']).status === 0

function examplesOf(page: string): Example[] {
  const blocks = readFileSync(join(ROOT, page), 'utf8').matchAll(/^ *```(\w*)\n(.*?)^ *```$/gms)
  return [...blocks]
    .map(([, language = '', code = '']) => ({ language, code }))
    .filter(({ language, code }) => !NOT_CODE.includes(language) && !STARTS_NODES.test(code))
}

describe.each(PAGES)('$page', ({ page, expected }) => {
  it.for(TARGETS)('every example works against node $node of $nodeCount', async ({ node, nodeCount }, context) => {
    if (process.platform === 'win32' || curlVersion < 7.82) context.skip('needs curl 7.82 and a shell')
    const terminal = new Terminal()
    onTestFinished(() => terminal.close())
    const addresses = await terminal.startDev(nodeCount)
    expect(addresses).toHaveLength(nodeCount)
    const examples = examplesOf(page)
    expect(examples.length).toBeGreaterThan(3)
    let output = ''
    // Every example must work when run twice. That does not depend on the node, so only the single-node run repeats the examples.
    for (const example of nodeCount === 1 ? [...examples, ...examples] : examples) {
      expect(['sh', 'ts']).toContain(example.language)
      if (/^kcat /m.test(example.code) && !hasKcat) await context.annotate(`not run, needs kcat: ${example.code}`, 'warning')
      else output += await terminal.run(example, addresses[node - 1] as string)
    }
    for (const part of expected) expect(output).toContain(part)
    // Check the output for errors too, because a call on several resources returns status 200 and reports an error per resource.
    const codes = [...output.matchAll(/"error":\{"code":"(\w+)/g)].map(([, code]) => code)
    expect(codes.filter((code) => nodeCount > 1 || code !== 'TOPIC_ALREADY_EXISTS')).toEqual([])
  })
})
