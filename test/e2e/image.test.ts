/** Emulates `docker build` and `docker run` without a container engine, by running each Dockerfile instruction as a plain command. */
import { readFileSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { freePort } from '../support/node-process.ts'
import { Image } from './image.ts'
import { root, run, Server, temporaryDirectory } from './support.ts'

it('builds an image whose entrypoint serves and passes its health check', async () => {
  await using directory = await temporaryDirectory()
  const port = await freePort()
  // Reuse the installed packages, which saves a minute. Another test covers the installation.
  const usePackages = (stage: string): void => {
    if (stage.endsWith('/src')) symlinkSync(join(root, 'node_modules'), join(stage, 'node_modules'))
  }
  const image = await Image.build(root, directory.path, port, usePackages)
  const [program = '', ...args] = image.process
  const isHealthy = async (): Promise<boolean> => {
    const [check = '', ...rest] = image.healthCheck
    return (await run(check, rest, image.options)).code === 0
  }
  await using server = new Server(program, args, image.options)
  await server.said(/node\.started/)
  expect(await isHealthy()).toBe(true)
  await server.stop()
  expect(server.output).not.toContain('killed:')
  expect(await isHealthy()).toBe(false)
})

it('excludes from the build context everything that git ignores', () => {
  const lines = (name: string): string[] => readFileSync(join(root, name), 'utf8').split('\n').filter(Boolean)
  const patterns = lines('.gitignore').map((line) => line.replace(/\/$/, ''))
  expect(lines('.dockerignore')).toEqual(['.git', ...patterns.map((pattern) => (pattern.includes('/') ? pattern : `**/${pattern}`))])
})
