/** The console's static files, as served to a browser. */
import { describe, expect, it } from 'vitest'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { shareConsole } from './console-support.ts'

async function get(cluster: Deployment, path: string, encoding = 'br'): Promise<Response> {
  return fetch(cluster.url(path), { headers: { 'accept-encoding': encoding } })
}

/** Fetches all assets that the page references, directly or through its scripts. */
async function filesOf(cluster: Deployment): Promise<ReadonlyMap<string, Response>> {
  const files = new Map<string, Response>()
  const texts = [await (await get(cluster, '/')).text()]
  for (const text of texts)
    for (const [name] of text.matchAll(/[\w-]+-[\w-]{8}\.(?:js|css|svg)/g)) {
      const path = `/assets/${name}`
      if (files.has(path)) continue
      const file = await get(cluster, path)
      files.set(path, file)
      texts.push(await file.clone().text())
    }
  return files
}

describe.each(TOPOLOGIES)('$name', (topology) => {
  const deployment = shareConsole(topology)

  it('S21 serves a page with a strict content security policy, and cacheable assets', async () => {
    const cluster = deployment()
    const page = await get(cluster, '/')
    expect(page.headers.get('cache-control')).toBe('no-cache')
    expect(page.headers.get('content-security-policy')).toMatch(
      /^default-src 'none'; script-src 'self'; style-src 'self';.* frame-ancestors 'none'$/,
    )
    const files = await filesOf(cluster)
    expect([...files.keys()].filter((path) => path.endsWith('.js')).length).toBeGreaterThan(1)
    let size = Number(page.headers.get('content-length'))
    for (const [path, { status, headers }] of files) {
      expect(status, path).toBe(200)
      expect(headers.get('content-encoding'), path).toBe('br')
      expect(headers.get('cache-control'), path).toMatch(/immutable/)
      size += Number(headers.get('content-length'))
    }
    console.log(`the console has ${size} bytes in ${files.size + 1} files`)
  })

  it('serves the same content in every encoding, and nothing outside its assets', async () => {
    const cluster = deployment()
    const [path = ''] = (await filesOf(cluster)).keys()
    const texts = await Promise.all(['br', 'gzip', 'identity'].map(async (encoding) => (await get(cluster, path, encoding)).text()))
    expect(new Set(texts).size).toBe(1)
    expect((await get(cluster, '/assets/../../package.json')).status).toBe(404)
    expect((await get(cluster, '/assets/..%2f..%2fpackage.json')).status).toBe(404)
  })
})
