//! The variables through which a project learns its published name.

pub(crate) const HOST_NAME_VARIABLE: &str = "MILLPOND_HOST_NAME";
pub(crate) const URL_VARIABLE: &str = "MILLPOND_URL";

/// Returns whether a deployment gives this variable its value, so that the user need not.
pub(crate) fn is_name_variable(name: &str) -> bool {
    [HOST_NAME_VARIABLE, URL_VARIABLE].contains(&name)
}
