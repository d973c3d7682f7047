/**
 * The features that ApiVersions reports and `kafka-features.sh describe` prints.
 *
 * `metadata.version` and `kraft.version` are absent because they name formats of Kafka's own metadata log.
 */
import { allNodesSupport, BASE_FEATURE_LEVEL, FEATURE_LEVEL } from '../../../controller/metadata/feature-levels.ts'
import type { MetadataImage } from '../../../controller/metadata/image.ts'
import type { Draft } from './schema.ts'
import type { API_VERSIONS } from './schemas/metadata.ts'

type Features = Pick<Draft<typeof API_VERSIONS.response>, 'supportedFeatures' | 'finalizedFeatures' | 'finalizedFeaturesEpoch'>

/**
 * The features of the consumer group protocol (KIP-848) and share groups (KIP-932). Neither can be disabled, so level 0 is not supported.
 */
const ALWAYS_ENABLED = ['group.version', 'share.version']

/** The cluster's feature level: see `controller/metadata/feature-levels.ts`. */
const OWN_FEATURE = 'tidemark.version'

/**
 * Level 2 makes clients use transaction protocol V2 (KIP-890) with every node. It is finalized as soon as all nodes support transactions,
 * because clients read it before their first transactional request raises the cluster's feature level.
 */
const TRANSACTION_FEATURE = { name: 'transaction.version', minVersion: 2, maxVersion: 2 } as const

export function featuresOf(image: Pick<MetadataImage, 'featureLevel' | 'nodes' | 'version'>): Features {
  const { featureLevel, version } = image
  const features = [
    ...ALWAYS_ENABLED.map((name) => ({ name, minVersion: 1, maxVersion: 1, level: 1 })),
    { name: OWN_FEATURE, minVersion: BASE_FEATURE_LEVEL, maxVersion: FEATURE_LEVEL, level: featureLevel },
    { ...TRANSACTION_FEATURE, level: allNodesSupport(image, 'transactions') ? TRANSACTION_FEATURE.maxVersion : 0 },
  ]
  const supportedFeatures = features.map(({ name, minVersion, maxVersion }) => ({ name, minVersion, maxVersion }))
  // Omit the finalized features while the node has no metadata. Its level is 0 then, which the Java client rejects.
  if (featureLevel < BASE_FEATURE_LEVEL) return { supportedFeatures }
  return {
    supportedFeatures,
    finalizedFeaturesEpoch: version,
    finalizedFeatures: features
      .filter(({ level }) => level > 0)
      .map(({ name, level }) => ({ name, minVersionLevel: level, maxVersionLevel: level })),
  }
}
