/**
 * The first topic levels that were ordinary in an earlier release, by the tenant setting that gives them a meaning. Such a
 * setting counts as false until the upgrade from such a release has checked who uses the prefix.
 */
export const PREFIX_LEVELS = {
  delayedPublish: '$delayed',
  streamReplay: '$stream',
  presence: '$presence',
  sparkplugAware: '$sparkplug',
} as const
export type PrefixSetting = keyof typeof PREFIX_LEVELS

/** The settings among them that are on by default. They are turned off for a tenant that already uses the prefix. */
export const DEFAULT_PREFIXES = ['delayedPublish', 'streamReplay'] as const satisfies readonly PrefixSetting[]
export type DefaultPrefix = (typeof DEFAULT_PREFIXES)[number]
