import { expect, it } from 'vitest'
import { startTidemark } from '../../testing/index.ts'
import { run, runOk, Server, temporaryDirectory, userEnvironment } from '../e2e/support.ts'
import { extractGuide, GUIDES } from '../support/manual.ts'

it('the Python guide runs a flow, survives a restart of the node, and reports a failed dependency', async () => {
  await using directory = await temporaryDirectory()
  await using node = await startTidemark()
  const tm = await node.connect()
  await tm.admin.createTopic('counts')
  await extractGuide(GUIDES.python, directory.path)
  const options = { cwd: directory.path, env: { ...userEnvironment(), TIDEMARK_URL: `http://${node.address}`, no_proxy: '*' } }
  await using worker = new Server('python3', ['worker.py'], options)
  expect((await runOk('python3', ['flow.py'], options)).stdout).toBe("{'words': 7}\n")

  await node.restart()
  const failed = await run('python3', ['-c', 'from flow import *; result(add({}, after=[add({"text": 1})]))'], options)
  expect(failed.stderr).toMatch(/ApiError: .*JOB_FAILED.*AttributeError/)
  expect(worker.output).not.toContain('Traceback')
}, 120_000)
