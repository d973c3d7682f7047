/** Every line of the Dockerfile as a plain command, then what the container would run: `docker build` and `docker run` without an engine. */
import { readFileSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { freePort } from '../support/node-process.ts'
import { Image } from './image.ts'
import { root, run, Server, temporaryDirectory } from './support.ts'

it('builds an image whose entrypoint serves and passes its health check', async () => {
  await using directory = await temporaryDirectory()
  const port = await freePort()
  // A clone that installs its packages is another test: here they are there, which saves a minute.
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

it('keeps out of the build what git ignores', () => {
  const lines = (name: string): string[] => readFileSync(join(root, name), 'utf8').split('\n').filter(Boolean)
  const patterns = lines('.gitignore').map((line) => line.replace(/\/$/, ''))
  expect(lines('.dockerignore')).toEqual(['.git', ...patterns.map((pattern) => (pattern.includes('/') ? pattern : `**/${pattern}`))])
})
