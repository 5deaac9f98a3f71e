//! ACL files.
//!
//! - An error is one line, and quotes no password.
//! - The log can load an accepted file, a snapshot keeps its users, and ACL SAVE writes the same.

use nodesync::codec::ByteForm;
use nodesync::protocol::parse_acl_file;
use nodesync::types::{AclFileUse, Users};

use super::{Case, Seeds};

pub fn run(case: &Case<'_>) -> bool {
    let parsed = parse_acl_file(case.bytes);
    let Ok(file) = parsed.map_err(|it| assert!(!it.contains("hunter") && !it.contains('\n')))
    else {
        return false;
    };
    let mut users = Users::default();
    assert_eq!(users.take_file(1, &file, AclFileUse::Start), Ok(true));
    assert!(!users.differ_from(&file));
    assert_eq!(Users::from_bytes(&users.to_bytes()).unwrap(), users);
    assert!(!users.differ_from(&parse_acl_file(&users.to_file_text(None)).unwrap()));
    true
}

pub fn seeds() -> Seeds {
    let text = "# Users\r\nuser default off nopass sanitize-payload ~* &* +@all -psync\n\n\
                user app on >hunter2 >old <old %R~a:* &news db=1,2 +config|get (~b:* +@read)\n";
    vec![("users".into(), text.into())]
}
