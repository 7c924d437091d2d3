export {
  type ClaimedConnection,
  ClientRegistryDriver,
  type ClientRegistryDriverOptions,
  type ClusterClients,
} from './driver.ts'
