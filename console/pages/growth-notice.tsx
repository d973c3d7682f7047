/** Warns before partitions are added to a table that a route copies. */
import { call } from '../api/call.ts'
import { useLoaded } from '../api/use-loaded.ts'

async function tableRoutesOf(topic: string, signal: AbortSignal) {
  const all = await call('Routes', 'listRoutes', {}, { signal })
  const routes = all.routes.filter(({ source, target }) => source === topic || target === topic)
  if (routes.length === 0) return []
  const names = [...new Set(routes.flatMap(({ source, target }) => [source, target]))]
  const request = { resources: names.map((name) => ({ scope: 'CONFIG_SCOPE_TOPIC', name }) as const) }
  const { resources } = await call('Cluster', 'describeConfigs', request, { signal })
  const streams = names.filter((_, at) =>
    resources[at]?.entries.some(({ key, value }) => key === 'cleanup.policy' && !value.includes('compact')),
  )
  return routes.filter(({ source, target }) => !streams.includes(source) && !streams.includes(target))
}

export function GrowthNotice({ topic }: { readonly topic: string }) {
  const { value: routes = [] } = useLoaded((signal) => tableRoutesOf(topic, signal), [topic])
  return (
    <>
      {routes.map(({ name, source, target }) => (
        <p key={name} class="notice warn" role="status">
          Route {name} copies the table {source} to {target}.{' '}
          {source === topic
            ? `With more partitions, a key's old value can overwrite its current one in ${target}. Instead, write the current values to a new topic, and route from that.`
            : 'With more partitions, a deleted key can remain in its former partition. Instead, create the route again with a new target.'}
        </p>
      ))}
    </>
  )
}
