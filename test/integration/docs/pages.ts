/** Runs the examples of a page in order against a fresh `tidemark dev`, and checks their output. */
import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, type TestContext } from 'vitest'
import { type Example, type Installation, ROOT, Terminal } from './terminal.ts'

/** Text that the examples of each page must print. */
const EXPECTED_OUTPUT = {
  'README.md': ['greeting -> hello, world', 'committed', 'c1 9 0n', '"value":{"total":9}'],
  'docs/clients/http.md': ['"written":100000', '"value":{"total":9}', 'id: ', '{"settled":1}', '"openapi":"3.1.0"', '"name":"orders"'],
}

export interface Target {
  readonly nodeCount?: number
  /** The node that the examples connect to. */
  readonly node?: number
  readonly rounds?: number
  readonly installation?: Installation
}

/** The languages of code blocks that show data and are not run. */
const NOT_CODE = ['', 'json', 'text']

/** Matches code blocks that start nodes. They are not run, because the test starts its own nodes on free ports. */
const STARTS_NODES = /^(npm start|\.\/tidemark dev|docker compose)\b/m

const curlVersion = Number(/^curl (\d+\.\d+)/.exec(spawnSync('curl', ['--version'], { encoding: 'utf8' }).stdout ?? '')?.[1] ?? 0)
const hasKcat = spawnSync('kcat', ['-V']).status === 0

export function codeBlocksOf(path: string): Example[] {
  const blocks = readFileSync(path, 'utf8').matchAll(/^ *```(\w*)\n(.*?)^ *```$/gms)
  return [...blocks].map(([, language = '', code = '']) => ({ language, code }))
}

function examplesOf(path: string): Example[] {
  return codeBlocksOf(path).filter(({ language, code }) => !NOT_CODE.includes(language) && !STARTS_NODES.test(code))
}

export async function runExamples(context: TestContext, page: keyof typeof EXPECTED_OUTPUT, target: Target): Promise<void> {
  const { nodeCount = 1, node = 1, rounds = 1, installation } = target
  if (process.platform === 'win32' || curlVersion < 7.82) context.skip('needs curl 7.82 and a shell')
  const terminal = new Terminal(installation)
  // Stop the nodes before the caller removes the installation, and also if the test times out.
  context.onTestFinished(() => terminal.close())
  await using _ = { [Symbol.asyncDispose]: () => terminal.close() }
  const addresses = await terminal.startDev(nodeCount)
  expect(addresses).toHaveLength(nodeCount)
  const examples = examplesOf(join(installation === undefined ? ROOT : join(installation.project, 'node_modules/tidemark'), page))
  expect(examples.length).toBeGreaterThan(3)
  let output = ''
  for (const example of Array.from({ length: rounds }, () => examples).flat()) {
    expect(['sh', 'ts']).toContain(example.language)
    if (/^kcat /m.test(example.code) && !hasKcat) await context.annotate(`not run, needs kcat: ${example.code}`, 'warning')
    else output += await terminal.run(example, addresses[node - 1] as string)
  }
  for (const part of EXPECTED_OUTPUT[page]) expect(output).toContain(part)
  // Check the output for errors too, because a call on several resources returns status 200 and reports an error per resource.
  const codes = [...output.matchAll(/"error":\{"code":"(\w+)/g)].map(([, code]) => code)
  expect(codes.filter((code) => rounds === 1 || code !== 'TOPIC_ALREADY_EXISTS')).toEqual([])
}
