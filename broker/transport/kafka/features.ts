/**
 * The features that ApiVersions reports and `kafka-features.sh describe` prints.
 *
 * `metadata.version` and `kraft.version` are absent because they name formats of Kafka's own metadata log.
 */
import { FEATURE_LEVEL } from '../../../controller/metadata/feature-levels.ts'
import type { MetadataImage } from '../../../controller/metadata/image.ts'
import { FEATURE_LEVEL_MIN } from '../../../protocol/version.ts'
import type { Draft } from './schema.ts'
import type { API_VERSIONS } from './schemas/metadata.ts'

type Features = Pick<Draft<typeof API_VERSIONS.response>, 'supportedFeatures' | 'finalizedFeatures' | 'finalizedFeaturesEpoch'>

/**
 * The features of the consumer group protocol (KIP-848) and share groups (KIP-932). Neither can be disabled, so level 0 is not supported.
 */
const ALWAYS_ENABLED = ['group.version', 'share.version']

/** The cluster's feature level: see `controller/metadata/feature-levels.ts`. */
const OWN_FEATURE = 'tidemark.version'

/** Level 2 makes clients use transaction protocol V2 (KIP-890). */
const TRANSACTION_FEATURE = { name: 'transaction.version', minVersion: 2, maxVersion: 2, level: 2 } as const

export function featuresOf(image: Pick<MetadataImage, 'featureLevel' | 'version'>): Features {
  const { featureLevel, version } = image
  const features = [
    ...ALWAYS_ENABLED.map((name) => ({ name, minVersion: 1, maxVersion: 1, level: 1 })),
    { name: OWN_FEATURE, minVersion: FEATURE_LEVEL_MIN, maxVersion: FEATURE_LEVEL, level: featureLevel },
    TRANSACTION_FEATURE,
  ]
  const supportedFeatures = features.map(({ name, minVersion, maxVersion }) => ({ name, minVersion, maxVersion }))
  // Omit the finalized features while the node is starting. The Java client rejects a level outside the supported range.
  if (featureLevel < FEATURE_LEVEL_MIN) return { supportedFeatures }
  return {
    supportedFeatures,
    finalizedFeaturesEpoch: version,
    finalizedFeatures: features.map(({ name, level }) => ({ name, minVersionLevel: level, maxVersionLevel: level })),
  }
}
