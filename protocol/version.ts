/** The version of this package, the same as in package.json. */
export const VERSION = '0.5.0'

/** The oldest release whose nodes work with this version, and its feature level. Every cluster that this version serves has that level. */
export const OLDEST_RELEASE = '0.4.0'
export const FEATURE_LEVEL_MIN = 8
