// The list of one kind.

import { Plus, X } from "lucide-preact";

import { apiVersionOf, pluralName } from "../api/discovery";
import { can } from "../api/permissions";
import { session } from "../api/session";
import type { Resource } from "../api/types";
import { Icon } from "../components/basics";
import { ResourceList } from "../components/ResourceList";
import { printable } from "../lib/format";
import { useTitle } from "../lib/hooks";
import { href, namespace, parameter, previousObject, setParameters } from "../lib/router";

export function List({ resource }: { resource: Resource }) {
  const name = pluralName(resource);
  const scope = resource.namespaced ? namespace.value : "";
  const labels = parameter("labels") || undefined;
  const mayCreate =
    resource.id !== "events" && can("create", { resource, namespace: scope || session.value?.namespace });
  const where = !resource.namespaced ? "this cluster" : scope ? `the namespace ${printable(scope)}` : "any namespace";
  useTitle(name);
  return (
    <div class="page fill">
      <div class="heading">
        <div class="title">
          <h1>{name}</h1>
          <span class="muted">{apiVersionOf(resource)}</span>
        </div>
        {mayCreate && (
          <a class="button" href={href("/create", { kind: resource.id })}>
            <Icon of={Plus} size={15} />
            New {resource.kind}
          </a>
        )}
      </div>
      <ResourceList
        initialKey={previousObject(resource.id)}
        query={{ resource, namespace: scope, labels }}
        empty={
          <p>
            There are none {labels && "with these labels "}in {where}.
          </p>
        }
      >
        {labels && (
          <button
            type="button"
            aria-label={`Remove the selector ${labels}`}
            onClick={() => setParameters({ labels: "" })}
          >
            {printable(labels)}
            <Icon of={X} size={14} />
          </button>
        )}
      </ResourceList>
    </div>
  );
}
