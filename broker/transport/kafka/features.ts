/**
 * The features that ApiVersions reports and `kafka-features.sh describe` prints.
 *
 * `transaction.version` is absent because clients choose their transaction protocol by it. `metadata.version` and `kraft.version` are
 * absent because they name formats of Kafka's own metadata log.
 */
import { BASE_FEATURE_LEVEL, FEATURE_LEVEL } from '../../../controller/metadata/feature-levels.ts'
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

export function featuresOf({ featureLevel, version }: Pick<MetadataImage, 'featureLevel' | 'version'>): Features {
  const features = [
    ...ALWAYS_ENABLED.map((name) => ({ name, minVersion: 1, maxVersion: 1, level: 1 })),
    { name: OWN_FEATURE, minVersion: BASE_FEATURE_LEVEL, maxVersion: FEATURE_LEVEL, level: featureLevel },
  ]
  const supportedFeatures = features.map(({ name, minVersion, maxVersion }) => ({ name, minVersion, maxVersion }))
  // Omit the finalized features while the node has no metadata. Its level is 0 then, which the Java client rejects.
  if (featureLevel < BASE_FEATURE_LEVEL) return { supportedFeatures }
  return {
    supportedFeatures,
    finalizedFeaturesEpoch: version,
    finalizedFeatures: features.map(({ name, level }) => ({ name, minVersionLevel: level, maxVersionLevel: level })),
  }
}
