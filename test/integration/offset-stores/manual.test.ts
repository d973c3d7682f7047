/** Runs the programs of docs/streams/offsets-in-a-database.md. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { expect, it, onTestFinished } from 'vitest'
import { startTidemark } from '../../../testing/index.ts'
import { openDatabase } from './databases.ts'
import { POSTGRES_MISSING, startPostgres } from '../../support/postgres-server.ts'

const root = join(import.meta.dirname, '../../..')
const page = readFileSync(join(root, 'docs/streams/offsets-in-a-database.md'), 'utf8')
const programs = [...page.matchAll(/^```[jt]s\n(.*?)^```$/gms)].map(([, code = '']) => code)

it.for([
  { name: 'totals.sqlite', query: 'SELECT sum(total) AS count FROM totals' },
  { name: 'archive.sqlite', query: 'SELECT count(*) AS count FROM archive' },
  { name: 'DATABASE_URL', query: 'SELECT sum(total)::integer AS count FROM totals' },
])('the program that uses $name applies every record', async ({ name, query }, context) => {
  const postgres = name === 'DATABASE_URL' ? ((await startPostgres()) ?? context.skip(POSTGRES_MISSING)) : undefined
  onTestFinished(() => postgres?.close())
  const node = await startTidemark({ config: { groups: { offsetsPartitions: 1 } } })
  onTestFinished(() => node.close())
  const tm = await node.connect()
  await tm.admin.createTopic('orders', { partitions: 2 })
  await tm.producer().send(
    'orders',
    ['ann', 'bob', 'ann'].map((key) => ({ key, value: 'lamp' })),
  )

  // The directory is inside the project, so that the program can import `pg`.
  const directory = mkdtempSync(join(root, '.examples-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const code = programs.find((program) => program.includes(name)) ?? ''
  expect(code).toContain('127.0.0.1:9092')
  writeFileSync(join(directory, 'program.ts'), code.replace('127.0.0.1:9092', node.address))
  const flags = ['--import', pathToFileURL(join(root, 'examples/support/resolve.ts')).href]
  const env = { ...process.env, DATABASE_URL: postgres?.url }
  const child = spawn(process.execPath, [...flags, 'program.ts'], { cwd: directory, env, stdio: ['ignore', 'inherit', 'inherit'] })
  const exited = once(child, 'exit')
  onTestFinished(async () => {
    child.kill('SIGKILL')
    await exited
  })
  const database = openDatabase(postgres?.url ?? join(directory, name))
  onTestFinished(() => database.close())
  await expect.poll(() => database.query(query)).toEqual([{ count: 3 }])
})
