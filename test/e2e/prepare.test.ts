/** When npm installs from a directory, a link or a git URL, it runs only the `prepare` script, so that script must build the package. */
import { mkdir, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { expect, it } from 'vitest'
import { VERSION } from '../../protocol/version.ts'
import { runExamples } from '../integration/docs/pages.ts'
import { environmentWithNode, fetchNode, NEWEST_NODE, OLDEST_NODE, root, runOk, temporaryDirectory } from './support.ts'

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

it.for([OLDEST_NODE, NEWEST_NODE])('installs from a git URL and runs the examples of its README on Node %s', async (version, context) => {
  await using download = await temporaryDirectory()
  await using project = await temporaryDirectory()
  const node = await fetchNode(version, download.path)
  await writeFile(join(project.path, 'package.json'), JSON.stringify({ private: true }))
  const url = `git+${pathToFileURL(root).href}`
  await runOk('npm', ['install', url, '--no-audit', '--no-fund'], { cwd: project.path, env: environmentWithNode(node) })
  await runExamples(context, 'README.md', { installation: { project: project.path, node } })
})
