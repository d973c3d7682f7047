/** Runs the commands of docs/streams/querying.md against a fresh `tidemark dev`, and its SQL with DuckDB's Node.js package. */
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { expect, it, onTestFinished } from 'vitest'
import { connect } from '../../../client/index.ts'
import { codeBlocksOf } from './pages.ts'
import { type Example, ROOT, Terminal } from './terminal.ts'

const DUCKDB = pathToFileURL(createRequire(import.meta.url).resolve('@duckdb/node-api')).href

/** A program that prints the rows of the last statement. */
function programOf(sql: string): Example {
  const code = `import duckdb from '${DUCKDB}'
const connection = await duckdb.DuckDBConnection.create()
console.log(JSON.stringify((await connection.runAndReadAll(${JSON.stringify(sql)})).getRowsJson()))`
  return { language: 'ts', code }
}

it.skipIf(process.platform === 'win32')('DuckDB queries a time range of a topic, and writes it to Parquet', async () => {
  const terminal = new Terminal()
  onTestFinished(() => terminal.close())
  const [address = ''] = await terminal.startDev(1)
  await using tm = await connect(address)
  await tm.admin.createTopic('orders')
  await using producer = tm.producer()
  const orders = [
    [90, '{"country":"DE","total":500}'],
    [30, '{"country":"DE","total":100.10}'],
    [20, '{"country":"DE","total":200}'],
    [15, '{"country":"AT","total":150}'],
    [10, '{"country":"AT","total":99}'],
    [5, 'not JSON'],
  ] as const
  for (const [minutes, value] of orders) await producer.send('orders', { key: 'c1', value, timestamp: Date.now() - minutes * 60_000 })

  let [output, sql] = ['', '']
  for (const { language, code } of codeBlocksOf(join(ROOT, 'docs/streams/querying.md'))) {
    if (language === 'sql') sql += code
    output += await terminal.run(language === 'sql' ? programOf(sql) : { language, code: code.replace(/^tidemark/gm, './$&') }, address)
  }
  expect(output).toContain('[["DE","2","300.10"],["AT","1","150.00"]]')
  const stored = await terminal.run(programOf("SELECT total FROM 'orders.parquet' WHERE time > '2020-01-01' ORDER BY time"), address)
  expect(JSON.parse(stored)).toEqual([['100.10'], ['200.00'], ['150.00']])
})
