// The kinds that the sidebar names, and the keys that lead to them.

import {
  Bell,
  Box,
  Boxes,
  Clock,
  Database,
  FileText,
  Folder,
  Globe,
  HardDrive,
  KeyRound,
  Layers,
  type LucideIcon,
  Network,
  Server,
  Zap,
} from "lucide-preact";

export interface Entry {
  id: string;
  label: string;
  icon: LucideIcon;
  /** Follows `g`. */
  key?: string;
}

export const SECTIONS: Record<string, Entry[]> = {
  Workloads: [
    { id: "pods", label: "Pods", icon: Box, key: "p" },
    { id: "deployments.apps", label: "Deployments", icon: Layers, key: "d" },
    { id: "statefulsets.apps", label: "StatefulSets", icon: Database },
    { id: "daemonsets.apps", label: "DaemonSets", icon: Boxes },
    { id: "jobs.batch", label: "Jobs", icon: Zap, key: "j" },
    { id: "cronjobs.batch", label: "CronJobs", icon: Clock },
  ],
  Network: [
    { id: "services", label: "Services", icon: Network, key: "s" },
    { id: "ingresses.networking.k8s.io", label: "Ingresses", icon: Globe, key: "i" },
  ],
  Data: [
    { id: "configmaps", label: "ConfigMaps", icon: FileText, key: "c" },
    { id: "secrets", label: "Secrets", icon: KeyRound },
    { id: "persistentvolumeclaims", label: "Volume claims", icon: HardDrive, key: "v" },
  ],
  Cluster: [
    { id: "nodes", label: "Nodes", icon: Server, key: "n" },
    { id: "namespaces", label: "Namespaces", icon: Folder },
    { id: "events", label: "Events", icon: Bell, key: "e" },
  ],
};

export const ENTRIES = Object.values(SECTIONS).flat();

/** Whether a group comes from a CRD or an extension server. */
export function isCustomGroup(group: string): boolean {
  return (
    group.includes(".") && (!group.endsWith(".k8s.io") || /^(gateway\.networking|snapshot\.storage)\./.test(group))
  );
}

/** Whether Kontiki serves a custom group itself. The user's own kinds come before these. */
export function isBundledGroup(group: string): boolean {
  return /(^|\.)(kontiki\.io|cattle\.io|k8s\.io)$/.test(group);
}
