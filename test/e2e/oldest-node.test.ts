/** TLS behavior differs between Node.js versions, so the TLS tests run on the oldest supported one as well. */
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { environmentWithNode, fetchNode, OLDEST_NODE, root, runOk, temporaryDirectory } from './support.ts'

const TLS_TESTS = ['tls.test.ts', 'client-auth.test.ts', 'client-socket.test.ts', 'warnings.test.ts']

it('passes the TLS tests on the oldest supported Node', async () => {
  await using directory = await temporaryDirectory()
  const oldest = await fetchNode(OLDEST_NODE, directory.path)
  const report = join(directory.path, 'tls-tests.json')
  const files = TLS_TESTS.map((name) => join(root, 'test/integration/tls', name))
  const args = [join(root, 'node_modules/vitest/vitest.mjs'), 'run', ...files, '--reporter=default', '--reporter=json']
  await runOk(oldest, [...args, `--outputFile.json=${report}`], { cwd: root, env: environmentWithNode(oldest) })
  const { testResults }: { testResults: { name: string; status: string }[] } = JSON.parse(await readFile(report, 'utf8'))
  expect(testResults.map(({ name, status }) => `${name} ${status}`).sort()).toEqual(files.map((file) => `${file} passed`).sort())
})
