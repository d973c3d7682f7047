/** Installs another version over the files of a running node. */
import { readdir, rename, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect } from 'vitest'
import { connect } from '../../client/index.ts'
import { COMPRESSIONS } from '../../protocol/compression/compression.ts'
import { freePort } from '../support/node-process.ts'
import { avroRecord } from '../support/registry.ts'
import { Server } from './support.ts'

const RESTART = /were replaced while this node was running; restart the node/

/** `installed` is a copy of the package, which this function destroys. */
export async function checkReplacedInstallation(node: string, installed: string, env: NodeJS.ProcessEnv): Promise<void> {
  const ports = [await freePort(), await freePort()] as const
  const start = (port: number) =>
    new Server(node, [join(installed, 'dist/cli/tidemark.mjs'), 'dev', '--temporary', '--port', `${port}`], { cwd: installed, env })
  await using unused = start(ports[0])
  await using used = start(ports[1])
  await Promise.all([unused.said(/Metrics/), used.said(/Metrics/)])
  const get = async (port: number, path: string, init?: RequestInit): Promise<string> => {
    const response = await fetch(`http://127.0.0.1:${port}/${path}`, init)
    return `${response.status} ${await response.text()}`
  }
  const register = (port: number, subject: string, body: object): Promise<string> =>
    get(port, `subjects/${subject}/versions`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify(body),
    })
  const avro = avroRecord('Order')
  // Only this node loads the console, a schema thread and Avro before the installation.
  expect(await register(ports[1], 'orders', avro)).toMatch(/^200/)
  expect(await get(ports[1], '')).toMatch(/^200/)

  // The files with a hash in their name are gone, and the others have new contents.
  for (const file of await readdir(join(installed, 'dist'), { recursive: true })) {
    const path = join(installed, 'dist', file)
    if (/-[\w-]{8}\.cjs$/.test(file)) await rename(path, path.replace(/\.cjs$/, '-new.cjs'))
    else if (/\.(c?js|br)$/.test(file)) await writeFile(path, 'throw new Error("code of the new version")')
  }

  await using tm = await connect(ports[0])
  await tm.admin.createTopic('jobs', { partitions: 1 })
  const queue = tm.queue('jobs', { group: 'workers' })
  await tm.transaction((tx) => tx.send('jobs', { value: 'job' }))
  for (const compression of COMPRESSIONS) await tm.producer({ compression }).send('jobs', { value: 'job'.repeat(500) })
  const stop = new AbortController()
  await queue.work(() => stop.abort(), { signal: stop.signal })
  for (const path of ['topics/jobs/records', 'healthz']) expect(await get(ports[0], path), path).toMatch(/^200/)
  expect(await get(ports[1], '')).toMatch(/^200/)

  for (const path of ['', 'openapi.json']) expect(await get(ports[0], path), path).toMatch(RESTART)
  // The second node's schema thread is running, but has not loaded this format. Both nodes retry until the request's deadline.
  const refused = [register(ports[0], 'orders', avro), register(ports[1], 'events', { schemaType: 'JSON', schema: '{}' })]
  for (const response of await Promise.all(refused)) expect(response).toMatch(RESTART)
  await unused.said(RESTART)
}
