/** Enables authentication and ACLs in a running cluster, as described in docs/operations/authentication.md. */
import { expect, it } from 'vitest'
import { defaultNodeConfig } from '../../../broker/config/config.ts'
import type { AuthSettings } from '../../../broker/config/node-config.ts'
import type { Tidemark } from '../../../client/index.ts'
import { client, clusterOf, isrOf, numbers, send, startAll, valuesIn } from '../cluster-support.ts'
import { writeFile } from '../tls-support.ts'
import { ADMIN, SECRET } from './auth-support.ts'
import { clientAs } from './client-support.ts'

const FILES = { adminPasswordFile: '/secrets/admin', clusterSecretFile: '/secrets/cluster' }

it('an open cluster enables authentication and ACLs with rolling restarts while it accepts writes', async () => {
  const nodes = await clusterOf(3)
  await startAll(nodes)
  const open = await client(...nodes)
  await open.admin.createTopic('t', { partitions: 3, replicas: 3 })
  let sent = 0
  const restart = async (writer: Tidemark, mode: AuthSettings['mode']): Promise<void> => {
    for (const node of nodes) {
      await node.stop()
      await node.files.makeDirectory('/secrets')
      await writeFile(node.files, FILES.adminPasswordFile, ADMIN.password)
      await writeFile(node.files, FILES.clusterSecretFile, SECRET)
      node.settings = { ...node.settings, auth: { ...defaultNodeConfig().auth, ...FILES, mode } }
      const starting = node.start()
      await send(writer, 't', sent, sent + 10)
      sent += 10
      await starting
      await expect.poll(() => isrOf(writer, 't')).toEqual([3, 3, 3])
    }
  }

  await restart(open, 'optional')
  const { admin } = await clientAs(ADMIN, nodes)
  await admin.users.setPassword('app', 'secret')
  await admin.rules.add([
    { user: 'app', operation: 'read', topic: 't' },
    { user: 'app', operation: 'write', topic: 't' },
  ])
  const app = await clientAs({ user: 'app', password: 'secret' }, nodes)
  await restart(app, 'required')

  expect(await valuesIn(app, 't')).toEqual(numbers(sent))
  await expect(open.producer().send('t', { value: 'late' })).rejects.toMatchObject({ code: 'UNAUTHENTICATED' })
})
