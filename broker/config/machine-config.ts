/** Derives the settings of each node of `serve --cores` from the one configuration of the machine. */
import { CORES_MAX, machineNodeIds, nodeCountFor } from '../../controller/metadata/machines.ts'
import { ADDITIONAL_NODES_DIRECTORY } from '../../log/file-names.ts'
import { formatAddress } from '../../protocol/naming/addresses.ts'
import { invalidConfig } from '../../protocol/settings/setting-types.ts'
import { type ConfigSource, type ConfigSources, environmentName, type LoadedConfig, loadNodeConfig } from './config.ts'
import type { NodeConfig } from './node-config.ts'
import { NODE_SETTINGS } from './node-settings.ts'
import { isSamePort, isWildcard, type ListenAddress, parseValue } from './setting-values.ts'

/** The budgets of memory and disk bandwidth, which apply to the machine as a whole. */
const DIVIDED_LIMITS: ReadonlySet<string> = new Set([
  'limits.produce_inflight_bytes',
  'limits.read_memory',
  'limits.tail_cache',
  'limits.archive_cache',
  'limits.journal',
  'limits.state_memory',
  'limits.compaction_memory',
  'limits.compaction_bytes_per_second',
  'limits.scrub_bytes_per_second',
])

export interface MachinePlan {
  /** The nodes, starting with the first. Each node's process loads its `config` from `sources`. */
  readonly nodes: readonly { readonly config: NodeConfig; readonly sources: ConfigSources }[]
  /** The file in which a cluster secret must be generated, unless it exists. */
  readonly secretFile: string | undefined
}

/** Returns undefined if the cores suffice for only one node. Throws `INVALID_CONFIG` if the configuration does not allow several. */
export function planMachine(loaded: LoadedConfig, availableCores: number): MachinePlan | undefined {
  const { cores = 1, nodeId: firstNodeId, auth, voters, join, dataDir } = loaded.config
  const nodeCount = nodeCountFor(cores === 'all' ? Math.min(availableCores, CORES_MAX) : cores)
  if (nodeCount === 1) return undefined
  const nodeIds = machineNodeIds(firstNodeId, nodeCount)
  checkIds(nodeIds, loaded.config)
  checkPorts('listen', loaded.config.listen, nodeCount)
  checkPorts('advertise', loaded.config.advertise, nodeCount)
  const needsSecret = auth.mode !== 'off' && auth.clusterSecretFile === '' && voters.length + join.length === 0
  const secretFile = needsSecret ? `${dataDir}/cluster.secret` : undefined
  const shared = { ...limitsOf(loaded, nodeCount), ...(secretFile !== undefined && { 'auth.cluster_secret_file': secretFile }) }
  // The entries omit credentials.
  const textOf = (key: string, value: string): string => (key === 'schema_registry_url' ? loaded.config.schemaRegistryUrl : value)
  const given = (from: ConfigSource, nameOf = (key: string) => key): Record<string, string> =>
    Object.fromEntries(loaded.entries.filter(({ source }) => source === from).map(({ key, value }) => [nameOf(key), textOf(key, value)]))
  const nodes = nodeIds.map((nodeId, index) => {
    const sources = {
      flags: { ...given('flag'), ...shared, ...(index > 0 && additionalSettings(loaded.config, nodeId, index)) },
      environment: given('environment', environmentName),
      file: given('file'),
      machine: { nodeCount, firstNodeId: index > 0 ? firstNodeId : undefined },
    }
    return { sources, config: loadNodeConfig(sources).config }
  })
  return { nodes, secretFile }
}

function additionalSettings(config: NodeConfig, nodeId: number, index: number): Record<string, string> {
  const text = (addresses: readonly ListenAddress[], shift: number): string =>
    addresses.map(({ host, port }) => formatAddress(host, port + shift)).join(',')
  const advertised = advertisedBy(config)
  return {
    node_id: String(nodeId),
    roles: 'broker',
    data_dir: `${config.dataDir}/${ADDITIONAL_NODES_DIRECTORY}/${nodeId}`,
    listen: text(config.listen, index),
    advertise: text(advertised, index),
    ...(config.voters.length + config.join.length === 0 && { join: text(advertised.slice(0, 1), 0) }),
  }
}

/** The addresses at which the first node is reached. */
function advertisedBy({ advertise, listen, voters, nodeId }: NodeConfig): readonly ListenAddress[] {
  if (advertise.length > 0) return advertise
  const first = listen.slice(0, 1).find(({ host }) => !isWildcard(host)) ?? voters.find((voter) => voter.nodeId === nodeId)
  if (first === undefined)
    throw invalidConfig(
      '--cores needs advertise when listening on all interfaces: set it to an address that the clients and this machine can reach',
    )
  return listen.map((address) => (isWildcard(address.host) ? first : address))
}

function limitsOf({ entries, config }: LoadedConfig, nodeCount: number): Record<string, string> {
  const limits: Record<string, string> = {}
  for (const { key, value, source } of entries) {
    // All nodes write to one disk between two checks of its free space, so the default reserve grows with their number.
    if (key === 'limits.disk_min_free' && source === 'default') limits[key] = String(config.limits.diskMinFreeBytes * nodeCount)
    const type = NODE_SETTINGS[key]?.type
    if (type?.kind === 'size' && DIVIDED_LIMITS.has(key))
      limits[key] = String(Math.max(type.min, Math.ceil(Number(parseValue(key, type, value)) / nodeCount)))
  }
  return limits
}

function checkIds(nodeIds: readonly number[], { voters }: NodeConfig): void {
  for (const nodeId of nodeIds.slice(1)) {
    if (nodeId >= 2 ** 31) throw invalidConfig(`--cores needs node id ${nodeId}, which is above the maximum; use a lower node_id`)
    if (voters.some((voter) => voter.nodeId === nodeId))
      throw invalidConfig(`--cores needs node id ${nodeId}, which is the id of one of the voters`)
  }
}

function checkPorts(key: string, addresses: readonly ListenAddress[], nodeCount: number): void {
  for (const { host, port } of addresses) {
    const needs = `--cores needs ${nodeCount} consecutive ports from each address in ${key}`
    if (port === 0 || port + nodeCount > 65_536)
      throw invalidConfig(`${needs}, so the port must be from 1 to ${65_536 - nodeCount}, not ${port}`)
    const overlap = addresses.find((other) => other.port > port && other.port < port + nodeCount && isSamePort(other, { ...other, host }))
    if (overlap !== undefined) throw invalidConfig(`${needs}, but the ranges from ${port} and ${overlap.port} overlap`)
  }
}
