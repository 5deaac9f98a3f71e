//! The lessons about the eventual mode, beside the strong one.

use std::collections::BTreeSet;

use nodesync_client::Reply;

use super::cluster::{Cluster, words_of};
use super::stage::Stage;
use super::strong::expect;
use crate::tools::exit::ToolError;

/// Both sides of a cut network.
pub fn partition(stage: &Stage) -> Result<(), ToolError> {
    let cluster = Cluster::start(stage)?;
    let old = cluster.wait_for_leader(3)?;
    stage.scene(&format!(
        "Node 3 leads term {old}. The network is about to break: node 3 on one side, nodes 1 and 2 \
         on the other. All three go on running."
    ));
    stage.predict("On which side can clients still write?")?;
    stage.act("Cut the links of node 3, and write on both sides.");
    cluster.ask(3, "DEBUG LINK CUT")?;
    let term = cluster.wait_for_leader_of(&[1, 2], 2)?;
    cluster.wait_until_alone(3)?;
    let minority = cluster.ask(3, "SET owner three")?;
    let majority = cluster.ask(1, "SET owner one")?;
    expect(majority.is_ok() && minority.error().is_some(), || {
        format!("node 1 said {}, node 3 {}", words_of(&majority), words_of(&minority))
    })?;
    cluster.show_nodes();
    stage.see(&format!("The majority has a new leader, in term {term}. Node 3 refuses."));
    stage.scene(
        "That was the strong mode, the default. A client may choose the eventual mode instead, for \
         its connection or for one command: WITH eventual ...",
    );
    stage.predict(
        "The same write in the eventual mode, first on the side of node 3, then on the other. Who \
         takes it? Which value stays when the network is whole again?",
    )?;
    stage.act("Write on both sides, and read on both.");
    for (id, line) in [(3, "SET colour red"), (1, "SET colour blue")] {
        let written = cluster.ask(id, &format!("WITH eventual {line}"))?;
        expect(written.is_ok(), || format!("node {id} said {}", words_of(&written)))?;
    }
    let reads = [3, 1].map(|id| cluster.ask(id, "WITH eventual GET colour"));
    let [red, blue] = reads;
    let (red, blue) = (words_of(&red?), words_of(&blue?));
    expect(red == "\"red\"" && blue == "\"blue\"", || format!("node 3 read {red}, node 1 {blue}"))?;
    stage.see(&format!("Both sides take the write. Node 3 now says {red}, node 1 says {blue}."));
    stage.act("Heal the links, and ask all nodes.");
    cluster.ask(3, "DEBUG LINK HEAL")?;
    cluster.wait_for_leader(3)?;
    cluster.wait_for_value("colour", "blue")?;
    for key in ["colour", "owner"] {
        let reads = (1..=3).map(|id| cluster.ask(id, &format!("GET {key}")));
        let values = reads.map(|read| Ok(words_of(&read?))).collect::<Result<BTreeSet<_>, _>>()?;
        expect(values.len() == 1, || format!("the nodes disagree on {key}: {values:?}"))?;
    }
    stage.see("All nodes agree again: the later of the two eventual writes has won.");
    stage.explain(
        "A strong write needs a majority, and only one side can have it. So there are never two \
         truths, but one side must wait. An eventual write needs one node. That node gives it a \
         version, made of its clock and a counter. When the sides meet, each key keeps the write \
         with the newest version, on every node alike. The other write (red) is gone, although its \
         client was told OK. That is the price of writing on both sides.",
    )?;
    stage.read_on(&[
        "src/raft/replica/eventual/mod.rs",
        "src/store/records/overlay.rs",
        "docs/reference/consistency.md",
    ]);
    Ok(())
}

/// One node serves alone.
pub fn survivor(stage: &Stage) -> Result<(), ToolError> {
    let mut cluster = Cluster::start(stage)?;
    stage.scene("Nodes 2 and 3 are about to die. Lesson 4 has shown that node 1 then refuses.");
    stage.predict("Will it take an eventual write? Will that be there when the others return?")?;
    stage.act("Kill nodes 2 and 3, and write in both modes.");
    cluster.kill(2)?;
    cluster.kill(3)?;
    cluster.wait_until_alone(1)?;
    let strong = cluster.ask(1, "SET note strong")?;
    let eventual = cluster.ask(1, "WITH eventual SET note eventual")?;
    let read = cluster.ask(1, "WITH eventual GET note")?;
    expect(strong.error().is_some() && eventual.is_ok(), || {
        format!("strong: {}, eventual: {}", words_of(&strong), words_of(&eventual))
    })?;
    expect(read == Reply::Bulk(b"eventual".into()), || format!("it read {}", words_of(&read)))?;
    let held = stage.until(|| Ok(cluster.report(1)?.text("eventual_backlog_writes").to_owned()))?;
    stage.see(&format!(
        "Node 1 refuses the strong write and takes the eventual one. It holds {held} write for the \
         log."
    ));
    stage.act("Start nodes 2 and 3 again, and read in the strong mode.");
    cluster.start_node(2)?;
    cluster.start_node(3)?;
    cluster.wait_for_leader(3)?;
    cluster.wait_for_value("note", "eventual")?;
    let read = cluster.ask(3, "GET note")?;
    let held = stage.until(|| match cluster.report(1)?.text("eventual_backlog_writes") {
        "0" => Ok(0),
        other => Err(format!("node 1 still holds {other} writes")),
    })?;
    stage.see(&format!(
        "Node 3 was dead when {} was written, and has it now. Node 1 holds {held} writes.",
        words_of(&read)
    ));
    stage.explain(
        "An eventual write is answered by one node, from its memory. It waits for no disk and for \
         no majority. The node copies it to the others that live, and as soon as there is a \
         majority, it goes into the log. From then on it is as safe as a strong write. Until then \
         it is less safe: nodes sync such writes to their disks within a second, so a younger one \
         is lost if every node that has it crashes. An eventual read may be old, because it shows \
         what the asked node knows. Only writes that do not depend on the old value can be \
         eventual, such as SET and DEL. INCR always needs the majority. Choose this mode where an \
         answer now is worth more than the newest one.",
    )?;
    stage.read_on(&["src/raft/replica/eventual/mod.rs", "docs/reference/consistency.md"]);
    Ok(())
}
