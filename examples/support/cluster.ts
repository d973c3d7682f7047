/** The cluster that an example runs on: an embedded node, or the cluster at `TIDEMARK_BOOTSTRAP`. */
import { randomBytes } from 'node:crypto'
import { connect, type Tidemark } from 'tidemark'
import { startTidemark } from 'tidemark/testing'

export interface ExampleCluster extends AsyncDisposable {
  /** A connected client. */
  readonly tm: Tidemark
  /** The address for further clients. */
  readonly address: string
  /** The name to use for a topic, group or route. On an existing cluster, it has a prefix that is unique to this run. */
  readonly named: (name: string) => string
}

export async function openCluster(): Promise<ExampleCluster> {
  const address = process.env['TIDEMARK_BOOTSTRAP']
  if (address !== undefined && address !== '') return existingCluster(address)
  const node = await startTidemark()
  return { tm: await node.connect(), address: node.address, named: (name) => name, [Symbol.asyncDispose]: () => node.close() }
}

async function existingCluster(address: string): Promise<ExampleCluster> {
  const tm = await connect(address)
  const prefix = `example-${randomBytes(4).toString('hex')}.`
  console.log(`Using the cluster at ${address}. Everything named ${prefix}* is deleted at the end.`)
  return {
    tm,
    address,
    named: (name) => prefix + name,
    async [Symbol.asyncDispose]() {
      // Closing the client stops its consumers. A group cannot be deleted while it has members.
      await tm.close()
      await using cleaner = await connect(address)
      const { admin } = cleaner
      for (const { name } of await admin.routes.list()) if (name.startsWith(prefix)) await admin.routes.delete(name)
      for (const { group } of await admin.groups.list()) if (group.includes(prefix)) await admin.groups.delete(group)
      for (const { name } of await admin.listTopics()) if (name.includes(prefix)) await admin.deleteTopic(name)
      const [node] = (await admin.describeCluster()).nodes
      await deleteSubjects(`${node?.host}:${node?.port}`, prefix)
    },
  }
}

async function deleteSubjects(address: string, prefix: string): Promise<void> {
  const url = `http://${address}/subjects`
  const response = await fetch(url)
  const subjects = response.ok ? ((await response.json()) as string[]) : []
  for (const subject of subjects.filter((name) => name.startsWith(prefix)))
    for (const permanent of [false, true]) await fetch(`${url}/${subject}?permanent=${permanent}`, { method: 'DELETE' })
}
