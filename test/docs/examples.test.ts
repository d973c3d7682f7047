import { type ChildProcess, execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { globSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join, sep } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'
import { expect, it, onTestFinished } from 'vitest'
import { GUIDES, isGenerated, isManualPage } from '../support/manual.ts'
import { freePort } from '../support/node-process.ts'
import { startTidemark } from '../../testing/index.ts'

const root = dirname(dirname(dirname(fileURLToPath(import.meta.url))))

/** Pages whose TypeScript examples must compile unchanged. `test/e2e/guides.ts` compiles the guides with their frameworks. */
const PAGES = [
  'README.md',
  ...globSync('docs/**/*.md', { cwd: root })
    .map((path) => path.replaceAll(sep, '/'))
    .filter(isManualPage),
].filter((page) => !Object.values<string>(GUIDES).includes(page) && !isGenerated(readFileSync(join(root, page), 'utf8')))

it('the examples of the documentation compile', () => {
  const directory = mkdtempSync(join(root, '.examples-'))
  try {
    for (const page of PAGES) {
      const folder = join(directory, page.replace(/\W/g, '-'))
      mkdirSync(folder)
      for (const [index, code] of codeOf(page).entries()) {
        // The files of a tutorial import each other by the names in their first lines.
        const name = /^\/\/ ([\w-]+\.ts)\n/.exec(code)?.[1] ?? `${index}.ts`
        writeFileSync(join(folder, name), `${code}\nexport {}\n`, { flag: 'wx' })
      }
    }
    const config = {
      extends: '../tsconfig.json',
      compilerOptions: {
        noUnusedLocals: false,
        paths: {
          tidemark: [join(root, 'client/index.ts')],
          'tidemark/streams': [join(root, 'client/streams/index.ts')],
          'tidemark/schemas': [join(root, 'client/schemas/index.ts')],
          'tidemark/testing': [join(root, 'testing/index.ts')],
        },
      },
      include: ['*/*.ts', '../protocol/untyped-packages.d.ts'],
    }
    writeFileSync(join(directory, 'tsconfig.json'), JSON.stringify(config))
    expect(compile(directory)).toBe('')
  } finally {
    rmSync(directory, { recursive: true })
  }
})

it('the email example sends each email once, with a mailer that fails intermittently and rejects one', async () => {
  await using node = await startTidemark()
  const tm = await node.connect()
  await tm.admin.createTopic('emails')
  const sent = new Map<string, string>()
  const refused = new Set<string>()
  const settled = Promise.withResolvers<void>()
  const mailer = createServer((request, response) => {
    void text(request).then((body) => {
      const id = String(request.headers['idempotency-key'])
      const { to } = JSON.parse(body) as { to: string }
      if (to === 'nobody') refused.add(id)
      else if (asked.has(id) || asked.size % 5 !== 0) sent.set(id, to)
      response.writeHead(to === 'nobody' ? 422 : sent.has(id) ? 200 : 503).end()
      asked.add(id)
      if (sent.size === 19 && refused.size === 1) settled.resolve()
    })
  })
  const asked = new Set<string>()
  mailer.listen(0, '127.0.0.1')
  await once(mailer, 'listening')
  const directory = mkdtempSync(join(root, '.examples-'))
  // Also runs if the test times out.
  onTestFinished(() => {
    mailer.close()
    rmSync(directory, { recursive: true })
  })
  const [code = ''] = codeOf('docs/jobs/workers.md').filter((example) => example.includes('MAILER'))
  const program = join(directory, 'mailer.ts')
  const { port } = mailer.address() as AddressInfo
  const own = {
    "'tidemark'": `'${pathToFileURL(join(root, 'client/index.ts')).href}'`,
    '127.0.0.1:9092': node.address,
    '127.0.0.1:8025': `127.0.0.1:${port}`,
    "backoff: '10s'": "backoff: '10ms'",
  }
  // Ensure that every replacement applies; otherwise the example would connect to the addresses in the page.
  for (const theirs of Object.keys(own)) expect(code.split(theirs)).toHaveLength(2)
  writeFileSync(
    program,
    Object.entries(own).reduce((changed, [theirs, ours]) => changed.replace(theirs, ours), code),
  )
  const mails = Array.from({ length: 20 }, (_, n) => ({
    key: `c${n % 3}`,
    value: JSON.stringify({ to: n === 7 ? 'nobody' : `c${n}`, text: 'hello' }),
  }))
  const queue = tm.queue('emails', { group: 'mailers' })
  for (const { key, value } of mails) await queue.add(value, { key })
  const worker = startMember(program, directory)
  onTestFinished(() => void worker.process.kill('SIGKILL'))
  await settled.promise
  worker.process.kill('SIGTERM')
  expect(await once(worker.process, 'exit')).toEqual([0, null])
  expect(new Set(sent.values()).size).toBe(19)
  expect([...refused]).toEqual([expect.stringMatching(/^[\da-f]{32}$/)])
}, 60_000)

it('the nightly report example produces the report on schedule', async () => {
  await using node = await startTidemark()
  const tm = await node.connect()
  await tm.admin.createTopic('reports')
  const directory = mkdtempSync(join(root, '.examples-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const [code = ''] = codeOf('docs/jobs/schedules.md').filter((example) => example.includes("'nightly'"))
  const own = {
    "'tidemark'": `'${pathToFileURL(join(root, 'client/index.ts')).href}'`,
    '127.0.0.1:9092': node.address,
    '0 3 * * *': '* * * * * *',
  }
  for (const theirs of Object.keys(own)) expect(code.split(theirs)).toHaveLength(2)
  const program = join(directory, 'nightly.ts')
  writeFileSync(
    program,
    Object.entries(own).reduce((changed, [theirs, ours]) => changed.replace(theirs, ours), code),
  )
  const worker = spawn(process.execPath, [program], { cwd: directory, stdio: ['ignore', 'pipe', 'inherit'] })
  onTestFinished(() => void worker.kill('SIGKILL'))
  const [line] = (await once(worker.stdout, 'data')) as [Buffer]
  expect(String(line)).toMatch(/^report of sales for \d{4}-\d\d-\d\dT[\d:]+\.000Z\n/)
  worker.stdout.resume()
  worker.kill('SIGTERM')
  expect(await once(worker, 'exit')).toEqual([0, null])
}, 60_000)

it('the webhook receiver example accepts signed requests and rejects unsigned ones', async () => {
  await using node = await startTidemark()
  const tm = await node.connect()
  await tm.admin.createTopic('orders')
  const directory = mkdtempSync(join(root, '.examples-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const program = join(directory, 'receiver.ts')
  writeFileSync(program, codeOf('docs/streams/webhooks.md').find((code) => code.includes('createServer')) ?? '')
  const url = `http://127.0.0.1:${await freePort()}/`
  const { secret = '' } = await tm.admin.push.create('billing', { topic: 'orders', url, backoff: 20 })
  const env = { ...process.env, PORT: new URL(url).port, WEBHOOK_SECRET: secret }
  const receiver = spawn(process.execPath, [program], { cwd: directory, env, stdio: ['ignore', 'pipe', 'inherit'] })
  onTestFinished(() => void receiver.kill('SIGKILL'))
  // The delivery is retried if the receiver is not listening yet.
  await tm.producer().send('orders', { value: 'Grüße' })
  expect(String(((await once(receiver.stdout, 'data')) as [Buffer])[0])).toMatch(/^\S+-0-0 Grüße\n$/)
  expect((await fetch(url, { method: 'POST', body: 'unsigned' })).status).toBe(401)
}, 60_000)

interface Member {
  readonly process: ChildProcess
  readonly said: string[]
}

function startMember(program: string, cwd: string): Member {
  const child = spawn(process.execPath, [program], { cwd, stdio: ['ignore', 'inherit', 'pipe'] })
  const said: string[] = []
  child.stderr.on('data', (text: Buffer) => void said.push(String(text)))
  return { process: child, said }
}

/** The TypeScript examples of a page. */
function codeOf(page: string): string[] {
  const text = readFileSync(join(root, page), 'utf8')
  return [...text.matchAll(/^```ts\n(.*?)^```$/gms)].map(([, code = '']) => code)
}

/** Returns the compiler's errors, or an empty string. */
function compile(directory: string): string {
  try {
    return execFileSync(join(root, 'node_modules/.bin/tsc'), ['--noEmit', '-p', directory], {
      encoding: 'utf8',
      shell: process.platform === 'win32',
    })
  } catch (error) {
    return error instanceof Error && 'stdout' in error ? String(error.stdout) : String(error)
  }
}
