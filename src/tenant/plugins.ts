/** The plugins that this folder calls. Their types are part of the public API, `flockmq/plugin`. */
import type { TenantId } from '../domain/ids.ts'
import type { TenantSettings } from './settings.ts'

/** A plugin that overrides tenant settings. The broker polls the plugin for the settings of every tenant in use. */
export interface SettingsPlugin {
  /**
   * Returns the overrides for a tenant; absent keys keep their configured value. Must be synchronous, so serve it from
   * memory.
   */
  provide(tenant: TenantId): Partial<TenantSettings> | null
}

/**
 * Decides whether a tenant may use more of a resource. Called on CONNECT, on SUBSCRIBE and periodically, never per
 * message.
 */
export interface ThrottlePlugin {
  hasResource(tenant: TenantId, resource: string): boolean
}

/** The default throttle plugin: tenants are limited only by their settings. */
export const unlimited: ThrottlePlugin = { hasResource: () => true }
