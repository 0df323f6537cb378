// Deletes a subject or a version: first softly, and in a second step for good.

import type { AclRefusal } from "../api/rights";
import { link } from "../router";
import { Opens } from "../ui/dialog";
import { Confirm } from "../ui/form";
import { shown } from "../ui/parts";
import { refusalOf, registry } from "./api";

interface Props {
  subject: string;
  /** Undefined for the whole subject. */
  version?: number;
  /** For the whole subject: the versions that its page shows, in ascending order. The registry deletes no others. */
  all?: number[];
  isDeleted: boolean;
  mode?: string;
  aclRefusal: AclRefusal;
}

export function DeleteButton({ subject, version, all, isDeleted, mode, aclRefusal }: Props) {
  const isWhole = version === undefined;
  const what = isWhole ? `subject ${shown(subject)}` : `version ${version} of ${shown(subject)}`;
  const how = isDeleted ? " for good" : "";
  const action = async () => {
    const numbers = all && { latestVersion: all.at(-1), versionCount: all.length };
    const path = ["subjects", subject, ...(isWhole ? [] : ["versions", version])];
    await registry("DELETE", path, { flags: isDeleted ? ["permanent"] : [], numbers });
    if (isWhole && isDeleted) location.hash = link(["schemas"]);
  };
  return (
    <Opens
      label={`Delete${isWhole ? " subject" : ""}${how}`}
      refusal={refusalOf(mode) ?? aclRefusal("delete")}
      style="danger"
    >
      <Confirm
        title={`Delete ${what}${how}`}
        submit={`Delete${how}`}
        done={`Deleted ${what}${how}.`}
        typed={isWhole && isDeleted ? subject : undefined}
        action={action}
      >
        {isDeleted
          ? "Records that were written with it can no longer be decoded, unless another subject has the same schema."
          : "Producers no longer find it. Its records can still be decoded, until you also delete it for good."}
      </Confirm>
    </Opens>
  );
}
