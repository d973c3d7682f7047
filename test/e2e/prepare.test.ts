/** When npm installs from a directory, a link or a git URL, it runs only the `prepare` script, so that script must build the package. */
import { mkdir, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { VERSION } from '../../protocol/version.ts'
import { environmentWithNode, root, runOk, temporaryDirectory } from './support.ts'

it('the package is built when it is installed from a clone', async () => {
  await using directory = await temporaryDirectory()
  const application = join(directory.path, 'application')
  const clone = join(directory.path, 'clone')
  const options = { cwd: application, env: environmentWithNode() }
  await mkdir(application)
  await writeFile(join(application, 'package.json'), JSON.stringify({ private: true }))
  await runOk('git', ['clone', '--quiet', '--no-hardlinks', root, clone], options)
  // Reuse the installed packages, which saves a minute. Another test covers the installation.
  await symlink(join(root, 'node_modules'), join(clone, 'node_modules'))
  await runOk('npm', ['install', '../clone', '--no-audit', '--no-fund'], options)
  const { stdout } = await runOk(join(application, 'node_modules/.bin/tidemark'), ['version'], options)
  expect(stdout.trim()).toBe(VERSION)
})
