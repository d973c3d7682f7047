/** Builds the applications of the NestJS and Next.js guides with their frameworks, and runs them against a node. */
import { copyFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect } from 'vitest'
import { startTidemark } from '../../testing/index.ts'
import { extractGuide, GUIDES } from '../support/manual.ts'
import { freePort } from '../support/node-process.ts'
import { type RunOptions, runOk, Server } from './support.ts'

const POLLING = { timeout: 60_000, interval: 100 }

/** `project` has NestJS and the package installed. */
export async function checkNestGuide(project: RunOptions): Promise<void> {
  const cwd = join(project.cwd, 'guide')
  await extractGuide(GUIDES.nest, cwd)
  await copyFile(join(project.cwd, 'tsconfig.json'), join(cwd, 'tsconfig.json'))
  await runOk('node', ['../node_modules/typescript/bin/tsc', '--outDir', 'dist', '--types', 'node'], { ...project, cwd })
  await using node = await startTidemark()
  const env = { ...project.env, TIDEMARK_BOOTSTRAP: node.address, PORT: String(await freePort()) }
  await using application = new Server('node', ['dist/main.js'], { cwd, env })
  await application.said(/successfully started/)
  await checkReport(env.PORT)
  await application.stop()
  expect(application.output).not.toMatch(/ERROR|killed:/)
}

/** `project` has Next.js and the package installed. */
export async function checkNextGuide({ cwd, env: base }: RunOptions): Promise<void> {
  const next = 'node_modules/next/dist/bin/next'
  await extractGuide(GUIDES.next, cwd)
  await using node = await startTidemark()
  const tm = await node.connect()
  await tm.admin.createTopic('reports')
  const env = { ...base, NEXT_TELEMETRY_DISABLED: '1', TIDEMARK_BOOTSTRAP: node.address }
  // The empty address would fail a build that connects.
  await runOk('node', [next, 'build'], { cwd, env: { ...env, TIDEMARK_BOOTSTRAP: '' } })
  const port = String(await freePort())
  await using application = new Server('node', [next, 'start', '--hostname', '127.0.0.1', '--port', port], { cwd, env })
  await using worker = new Server('node', ['worker.mjs'], { cwd, env })
  await application.said(/Ready/)
  await checkReport(port)
  await Promise.all([application.stop(), worker.stop()])
  expect(application.output + worker.output).not.toMatch(/Error|killed:/)
}

/** Adds a job through the application, and waits for its result. */
async function checkReport(port: string): Promise<void> {
  const url = `http://127.0.0.1:${port}/reports`
  // NestJS logs its start before it listens.
  await expect.poll(() => fetch(url, { method: 'HEAD' }), POLLING).toBeDefined()
  const added = await fetch(url, { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{"month": "May"}' })
  expect(added.ok).toBe(true)
  const { id } = (await added.json()) as { id: string }
  await expect.poll(async () => (await fetch(`${url}/${id}`)).json(), POLLING).toEqual({ state: 'completed', result: 'Report for May' })
}
