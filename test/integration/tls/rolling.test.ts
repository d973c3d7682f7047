/** Enables TLS in a running cluster with rolling restarts, following the documented procedure. */
import { expect, it } from 'vitest'
import type { Tidemark } from '../../../client/index.ts'
import { clusterOf, isrOf, numbers, send, startAll, type TestNode, valuesIn } from '../cluster-support.ts'
import { giveCertificate, secureClient } from '../tls-support.ts'

it('a cluster goes from plaintext through optional TLS to required TLS while it accepts writes', async () => {
  const made = await clusterOf(3)
  const [first] = made as [TestNode]
  await startAll(made)
  const plain = await secureClient(first, false)
  await plain.admin.createTopic('t', { partitions: 3, replicas: 3 })
  let sent = 0
  const restart = async (tm: Tidemark, isRequired: boolean): Promise<void> => {
    for (const node of made) {
      await node.stop()
      await giveCertificate(node, { isRequired })
      const starting = node.start()
      await send(tm, 't', sent, sent + 10)
      sent += 10
      await starting
      while ((await isrOf(tm, 't')).some((count) => count < 3)) await new Promise((resolve) => setTimeout(resolve, 100))
    }
  }
  await restart(plain, false)
  const secure = await secureClient(first)
  await restart(secure, true)
  expect(await valuesIn(secure, 't')).toEqual(numbers(sent))
  await expect(secureClient(first, false)).rejects.toMatchObject({ code: 'TLS_REQUIRED' })
})
