/** Runs the examples on testing, graceful shutdown and serverless functions. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { expect, it, onTestFinished } from 'vitest'
import type { Tidemark } from '../../client/index.ts'
import { startTidemark } from '../../testing/index.ts'

const ROOT = join(import.meta.dirname, '../..')

function exampleOf(page: string, heading: string): string {
  const section = readFileSync(join(ROOT, 'docs', page), 'utf8').split(`## ${heading}\n`)[1] ?? ''
  return /^```ts\n(.*?)^```$/ms.exec(section)?.[1] ?? expect.unreachable(`${page} has no example under ${heading}`)
}

function start(code: string, address = '') {
  const flags = ['--import', './examples/support/resolve.ts', '--input-type=module-typescript', '--test-reporter=tap']
  const child = spawn(process.execPath, [...flags, '-e', code.replace('127.0.0.1:9092', address)], {
    cwd: ROOT,
    stdio: ['pipe', 'pipe', 'inherit'],
  })
  onTestFinished(() => void child.kill('SIGKILL'))
  const lines: string[] = []
  createInterface({ input: child.stdout }).on('line', (line) => lines.push(line))
  return { child, lines, ended: once(child, 'close') }
}

function valuesOf(tm: Tidemark, topic: string): Promise<string[]> {
  return Array.fromAsync(tm.consumer(topic, { start: 'earliest', end: 'now' }), ({ value }) => String(value))
}

it.for(['Start a node', 'Advance the time'])('the test under "%s" passes', async (heading) => {
  const { lines, ended } = start(exampleOf('clients/testing.md', heading))
  expect(await ended, lines.join('\n')).toEqual([0, null])
  expect(lines).toContain('# pass 1')
})

it('the shutdown example finishes its handler, commits, leaves the group and exits', async () => {
  await using node = await startTidemark()
  const tm = await node.connect()
  for (const name of ['orders', 'invoices']) await tm.admin.createTopic(name, { partitions: 1 })
  await tm.producer().send('orders', { value: 'a' })
  const { child, ended } = start(exampleOf('clients/connecting.md', 'Graceful shutdown'), node.address)
  await once(child.stdout, 'data')
  child.kill('SIGTERM')
  expect(await ended).toEqual([0, null])
  expect(await valuesOf(tm, 'invoices')).toEqual(['a'])
  expect((await tm.admin.groups.describe('invoicing')).members).toEqual([])
  await tm.producer().send('orders', { value: 'b' })
  for await (const { value } of tm.consumer('orders', { group: 'invoicing', start: 'earliest' })) return expect(String(value)).toBe('b')
})

it('the serverless example writes each record once if its connections are closed while it is frozen', async () => {
  await using node = await startTidemark()
  const tm = await node.connect()
  await tm.admin.createTopic('orders', { partitions: 1 })
  const platform = 'for await (const body of process.stdin) console.log((await handler({ body: String(body) })).body)'
  const { child, lines } = start(exampleOf('clients/connecting.md', 'Serverless functions') + platform, node.address)
  child.stdin.write('a')
  await expect.poll(() => lines).toEqual(['0'])
  child.kill('SIGSTOP')
  child.stdin.write('b')
  await node.restart()
  child.kill('SIGCONT')
  await expect.poll(() => lines).toEqual(['0', '1'])
  expect(await valuesOf(tm, 'orders')).toEqual(['a', 'b'])
})
